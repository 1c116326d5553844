"""Storing the holds of `funker wake`, in memory and in files."""

import pytest

from funker.backends.labelled_store import HOLD_LABEL
from funker.backends.local.state import StateDirectory
from funker.backends.local.store import FileStore
from funker.backends.store_backend import StoreBackend, collect_holds
from tests.unit.cli.fake_backend import MemoryStore


class Store(StoreBackend):
    pass


@pytest.fixture(params=["memory", "files"])
def items(request, tmp_path):
    return MemoryStore() if request.param == "memory" else FileStore(StateDirectory(tmp_path))


@pytest.mark.parametrize(("until", "holds"), [(300, {"db": 300}), (150, {"db": 150}), (0, {})])
def test_a_hold_replaces_the_previous_one_of_its_service(items, until, holds):
    store = Store(items)
    store.hold_awake("db2", 400)
    store.hold_awake("db", 200)
    store.hold_awake("db", until)
    assert store.held_until("db") == until
    assert collect_holds(items, now=100).awake == {**holds, "db2": 400}


def test_holds_that_have_ended_are_removed(items):
    store = Store(items)
    store.hold_awake("db", 200)
    store.hold_awake("web", 201)
    assert collect_holds(items, now=200).awake == {"web": 201}
    assert [item.labels for item in items.items("config", HOLD_LABEL)] == [{HOLD_LABEL: "web"}]


def test_of_two_concurrent_holds_the_longer_one_counts(items):
    for until in (200, 300, 250):
        content = b'{"format": 1, "until": %d}' % until
        items.put("config", f"db-{until}", content, {HOLD_LABEL: "db"})
    assert collect_holds(items, now=100).awake == {"db": 300}


@pytest.mark.parametrize(
    "content",
    [b'{"format": 2, "until": 50}', b'{"format": 1, "until": Infinity}', b"{}", b"[]", b"\xff"],
)
def test_a_hold_that_this_release_cannot_read_is_ignored_and_kept(items, content):
    items.put("config", "db-hold", content, {HOLD_LABEL: "db"})
    assert collect_holds(items, now=100).awake == {}
    assert len(items.items("config", HOLD_LABEL)) == 1


def test_a_request_to_sleep_leaves_a_hold_alone_and_ends_by_itself(items):
    store = Store(items)
    store.hold_awake("db", 300)
    store.request_sleep("db", 200)
    assert collect_holds(items, now=100) == ({"db": 300}, {"db": 200})
    assert collect_holds(items, now=200) == ({"db": 300}, {})
    store.request_sleep("db", 0)
    assert store.held_until("db") == 300
