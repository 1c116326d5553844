"""A broken version fails its preflight even if the relay is lost."""

from __future__ import annotations

import contextlib
import itertools
import time
from types import SimpleNamespace

import pytest

from funker.backends.errors import BackendError, DeployFailed, Unverified
from funker.backends.swarm.rollout import preflight, replica_readiness
from funker.backends.swarm.services.tasks import TaskWatch
from funker.protocol.errors import RouterUnavailable
from funker.protocol.messages import Pong
from tests.unit.backends.swarm.fake_swarm import FakeSwarm
from tests.unit.backends.swarm.services.test_temporary_service import function

LOST = RouterUnavailable("the relay is gone")
LOADED = Pong(number=0, function="add", state="idle")
ABSENT = Pong(number=0, function="add", state="absent")
BROKEN = Pong(number=0, function="add", state="failed", message="no database")


@pytest.fixture
def swarm():
    with contextlib.closing(FakeSwarm()) as swarm:
        yield swarm
        assert not swarm.services


@pytest.fixture
def run_preflight(swarm, monkeypatch):
    """Run a preflight whose relays return these pongs or errors. The last one repeats."""

    monkeypatch.setattr(replica_readiness, "RELAY_RETRY_TIMEOUT_S", 2.0)
    monkeypatch.setattr(replica_readiness, "_RELAY_RETRY_DELAY_S", 0.01)

    def run_preflight(*relays, task_status=("running", ""), stable_s=0.0):
        remaining = [*relays]

        def open_relay(*_):
            outcome = remaining.pop(0) if len(remaining) > 1 else remaining[0]

            pongs = iter(outcome) if isinstance(outcome, list) else itertools.repeat(outcome)

            def ping(_):
                swarm.task_overrides["node-1"] = task_status
                if isinstance(outcome, Exception):
                    raise outcome
                return next(pongs, None) or outcome[-1]

            return SimpleNamespace(ping=ping, close=lambda: None)

        monkeypatch.setattr(replica_readiness, "open_relay", open_relay)
        return preflight.run_preflight(swarm.engine, function(), stable_s=stable_s)

    return run_preflight


@pytest.mark.parametrize("relay_error", [LOST, BackendError("the swarm has no leader")])
def test_another_relay_finds_the_broken_handler(run_preflight, relay_error):
    with pytest.raises(DeployFailed, match="add can't load its handler: no database"):
        run_preflight(relay_error, BROKEN)


def test_lost_relays_are_replaced_until_one_returns_the_pong(run_preflight):
    assert run_preflight(*[LOST] * 5, LOADED) == LOADED


def test_without_any_relay_a_crash_fails_the_preflight(run_preflight):
    with pytest.raises(DeployFailed, match=r"ends before it is ready: task: non-zero exit \(1\)"):
        run_preflight(LOST, task_status=("failed", "task: non-zero exit (1)"))


@pytest.mark.parametrize("task_status", [("running", ""), ("failed", "network not found")])
def test_without_any_relay_no_version_passes(run_preflight, task_status):
    with pytest.raises(Unverified, match="can't verify that add loads its handler: the relay is"):
        run_preflight(LOST, task_status=task_status)


def test_a_replica_that_exits_without_an_error_has_not_passed(run_preflight, monkeypatch):
    monkeypatch.setattr(replica_readiness, "_FIRST_PONG_TIMEOUT_S", 0.5)
    with pytest.raises(DeployFailed, match="doesn't reply to pings"):
        run_preflight(ABSENT, task_status=("complete", ""))


def test_the_start_of_the_relay_does_not_count_against_the_replica(swarm, monkeypatch):
    def pongs():
        time.sleep(0.2)
        yield ABSENT
        yield from itertools.repeat(LOADED)

    replies = pongs()
    relay = SimpleNamespace(ping=lambda _: next(replies), close=lambda: None)
    monkeypatch.setattr(replica_readiness, "_FIRST_PONG_TIMEOUT_S", 0.19)
    monkeypatch.setattr(replica_readiness, "open_relay", lambda *_: relay)
    swarm.task_overrides["node-1"] = ("running", "")
    assert preflight.run_preflight(swarm.engine, function(), stable_s=0.0) == LOADED


@pytest.mark.parametrize("old_state", ["shutdown", "running"], ids=["drained", "lost"])
def test_the_move_of_a_replica_to_another_node_does_not_count_against_it(monkeypatch, old_state):
    template = function()["TaskTemplate"]

    def task(id, state, desired="running"):
        status = {"State": state}
        return {"ID": id, "Slot": 1, "Spec": template, "DesiredState": desired, "Status": status}

    watch = TaskWatch("add", template, desired=1)
    assert watch.observe([task("old", "running")], time.monotonic())
    states = ["running", *["preparing"] * 5]

    def fetch():
        return [task("old", old_state, "shutdown"), task("new", states.pop())]

    def ping():
        return ABSENT if states else LOADED

    monkeypatch.setattr(replica_readiness, "POLL_INTERVAL_S", 0.1)
    monkeypatch.setattr(replica_readiness, "_FIRST_PONG_TIMEOUT_S", 0.25)
    assert replica_readiness._wait_for_handler(watch, ping, fetch, last_output=str) == LOADED


def test_a_slow_pong_is_no_crash(run_preflight):
    assert run_preflight([LOADED, ABSENT, ABSENT, LOADED], stable_s=0.1) == LOADED


@pytest.mark.parametrize(
    ("later_pong", "task_status"),
    [
        (LOADED.replace(crash="exited with status 1"), ("running", "")),
        (LOADED.replace(state="boot"), ("running", "")),
        (LOADED.replace(session="another"), ("running", "")),
        (ABSENT, ("failed", "task: non-zero exit (1)")),
    ],
)
def test_a_replica_has_to_stay_up(run_preflight, later_pong, task_status):
    with pytest.raises(DeployFailed, match="after it is ready"):
        run_preflight([LOADED, later_pong], task_status=task_status, stable_s=30)
