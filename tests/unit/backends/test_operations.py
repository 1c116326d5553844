"""Who gets a function's operation record, and when a record expires."""

import math
import time
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from dataclasses import replace

import pytest

from funker.backends.errors import Busy, Overtaken, Preempted
from funker.backends.labelled_store import OPERATION_LABEL
from funker.backends.local.state import StateDirectory
from funker.backends.local.store import FileStore
from funker.backends.operations import manager
from funker.backends.operations.locks import enter_phase, require_lock
from funker.backends.operations.manager import Operations, Requester, requester
from funker.backends.operations.record import KINDS, OperationRecord
from funker.backends.operations.store import LEASE_S, OperationStore
from tests.unit.cli.fake_backend import MemoryStore, NoLeftovers, memory_operations
from tests.waiting import until

REMOTE = OperationRecord(
    function="a", id="1", holder="ann@laptop", process="laptop 1", kind="deploy"
)


def take_at_once(operations, kind, *names):
    """Take and release records as another command, which can't wait."""

    def take():
        requester.set(Requester("bob", -math.inf))
        with operations.lock(kind, *names):
            pass

    Context().run(take)


@pytest.mark.parametrize("kind", KINDS)
def test_only_urgent_commands_preempt_a_deploy_and_each_side_names_the_other(kind):
    operations = memory_operations()
    with operations.lock("deploy", "a"):
        enter_phase("a", "preflight")
        take_at_once(operations, kind, "b")
        if kind in ("rollback", "scaling to zero", "removal"):
            take_at_once(operations, kind, "a")
            with pytest.raises(Preempted, match=f"the {kind} by bob has cancelled this deploy"):
                require_lock("a--next")
        else:
            with pytest.raises(Busy, match=r"a is busy with the deploy by .+@.+ \(preflight\)"):
                take_at_once(operations, kind, "a")
            require_lock("a")
    assert operations.unfinished() == {}


@pytest.mark.parametrize("kind", ["recovery", "automatic restart"])
def test_the_reconciler_s_repairs_give_way_to_a_deploy(kind):
    operations = memory_operations()
    with operations.lock(kind, "a"):
        take_at_once(operations, "deploy", "a")
        with pytest.raises(Preempted):
            enter_phase("a", "writing")


def test_commands_with_several_records_neither_overlap_nor_deadlock(tmp_path, monkeypatch):
    monkeypatch.setattr(manager, "_POLL_INTERVAL_S", 0.001)
    operations = Operations(FileStore(StateDirectory(tmp_path)), NoLeftovers())
    counts = dict.fromkeys("abc", 0)

    def increment(names):
        with operations.lock("deploy", *names):
            for name in names:
                count = counts[name]
                enter_phase(name, "writing")
                counts[name] = count + 1

    with ThreadPoolExecutor(6) as threads:
        list(threads.map(increment, ["ab", "ba", "bc", "cb", "ca", "ac"] * 10))
    assert (counts, operations.store.read()) == (dict.fromkeys("abc", 40), {})


def is_alive(store, *times):
    return [bool(store.observe(now)["a"].expires) for now in times][-1]


@pytest.mark.parametrize("clock_offset", [-3600, 0, 3600])
def test_a_record_expires_without_renewals_whatever_its_holder_s_clock_says(clock_offset):
    store = OperationStore(MemoryStore())
    record = replace(REMOTE, expires=time.time() + clock_offset)
    store.save(record)
    assert is_alive(store, *range(20))
    store.save(replace(record, function="b", expires=record.expires + 20))  # renews both
    assert is_alive(store, *range(20, 20 + int(LEASE_S)))
    assert not is_alive(store, 20 + LEASE_S)


def test_no_record_expires_during_an_outage_of_the_store():
    store = OperationStore(MemoryStore())
    store.save(REMOTE)
    assert is_alive(store, 0, 10 * LEASE_S)


@pytest.mark.parametrize("content", [b"", b"[]", b'{"format": 2, "function": "a", "id": "b"}'])
def test_an_unreadable_record_counts_as_held_until_it_expires(content):
    items = MemoryStore()
    items.put("config", "a.funker-operation-7", content, {OPERATION_LABEL: "a"})
    with pytest.raises(Busy, match="another release"):
        take_at_once(Operations(items, NoLeftovers()), "deploy", "a")
    assert not is_alive(OperationStore(items), *range(int(LEASE_S) + 1))


def test_a_holder_renews_its_record_but_does_not_take_it_back(monkeypatch):
    monkeypatch.setattr(manager, "RENEW_INTERVAL_S", 0.01)
    operations = memory_operations()
    store = operations.store
    with operations.lock("deploy", "a"):
        until(lambda: store.read()["a"].revision > 2)
        until(lambda: store.save(replace(REMOTE, revision=store.read()["a"].revision)))
        with pytest.raises(Overtaken, match="another command has taken over a"):
            require_lock("a")
    assert store.read()["a"].id == REMOTE.id
