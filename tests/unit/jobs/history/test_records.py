"""Storing, querying and pruning call records in a real database."""

from __future__ import annotations

import contextlib

import pytest
import sqlalchemy as sa

from funker.jobs.history.records import CallHistoryStore, Gap, HistoryQuery, RouterProgress
from funker.jobs.queue.store import Store
from funker.protocol.call_record import CallRecord
from funker.telemetry.payload_samples import PayloadSample

NOW = 1_000_000.0
ROUTER = RouterProgress("0e" * 16, NOW, dropped=0, dropped_at=0.0, complete=False)


@pytest.fixture
def history(store: Store) -> CallHistoryStore:
    return CallHistoryStore(store)


def a_record(id: str, at: float = NOW, **fields) -> CallRecord:
    return CallRecord(**{"id": id * 16, "function": "add", "outcome": "ok", "at": at, **fields})


def found_ids(history: CallHistoryStore, **filters) -> list[str]:
    return [record.id[:2] for record in history.find(HistoryQuery(**filters))]


def test_records_are_found_by_any_field_with_the_latest_first(history: CallHistoryStore) -> None:
    history.add(
        [
            a_record("a1", NOW - 3, outcome="function_error", cpu_us=812),
            a_record("a2", NOW - 2, function="mail"),
            a_record("b3", NOW - 1),
        ],
        ROUTER,
    )
    assert found_ids(history) == ["b3", "a2", "a1"]
    assert found_ids(history, functions=["add"]) == ["b3", "a1"]
    assert found_ids(history, functions=[]) == []
    assert found_ids(history, since=NOW - 2) == ["b3", "a2"]
    assert found_ids(history, failed=True) == ["a1"]
    assert found_ids(history, id="a") == ["a2", "a1"]
    assert found_ids(history, id="a1" * 16) == ["a1"]
    assert found_ids(history, limit=1) == ["b3"]
    assert history.functions() == ["add", "mail"]
    assert history.find(HistoryQuery(id="a1"))[0].cpu_us == 812


def test_a_call_that_finishes_twice_keeps_its_last_record(
    history: CallHistoryStore,
) -> None:
    history.add([a_record("a1", outcome="replica_lost")], ROUTER)
    history.add([a_record("a1")], ROUTER)
    assert [record.outcome for record in history.find(HistoryQuery())] == ["ok"]


def test_two_processes_with_the_same_records_write_them_once(
    store: Store, history: CallHistoryStore
) -> None:
    last_write = "SELECT xmin FROM receipts" if store.is_shared else "SELECT total_changes()"
    writes = []
    for _ in range(2):
        history.add([a_record("a1")], ROUTER)
        with store.transaction() as connection:
            writes.append(connection.scalar(sa.text(last_write)))
    assert writes[0] == writes[1]


@pytest.mark.parametrize("name", ["\ud800", "a\0b", "".join(map(chr, range(33, 9000)))])
def test_a_call_with_any_function_name_can_be_stored(history: CallHistoryStore, name: str) -> None:
    history.add([a_record("a1", function=name, outcome="function_not_found")], ROUTER)
    assert history.find(HistoryQuery())[0].function == name
    assert found_ids(history, functions=["add"]) == []


def test_old_records_are_removed_and_so_are_too_many(
    history: CallHistoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    history.add([a_record("a1", NOW - 101)], ROUTER)
    history.add([a_record(f"b{n}", NOW - 10 + n) for n in range(4)], ROUTER)
    assert history.remove_old(NOW - 100) == 1
    assert found_ids(history) == ["b3", "b2", "b1", "b0"]
    assert history.remove_old(NOW - 100) == 0
    monkeypatch.setattr("funker.jobs.history.records.MAX_RECORD_BYTES", 700)
    assert history.remove_old(NOW - 100) == 2
    assert found_ids(history) == ["b3", "b2"]


def test_payload_samples_have_their_own_size_limit(
    history: CallHistoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    def sample(id: str, at: float, text: str) -> PayloadSample:
        return PayloadSample(id * 16, "add", at, "", text, "application/json", None, "", "")

    history.add([a_record("a1"), a_record("a2")], ROUTER)
    history.add_payload_samples([sample("a1", NOW, "\0 größe"), sample("a2", NOW + 1, "x" * 4000)])
    ids = ["a1" * 16, "a2" * 16, "a3" * 16]
    assert history.payload_samples(ids).keys() == {*ids[:2]}
    assert history.payload_samples(ids)[ids[0]].input == "\0 größe"
    monkeypatch.setattr("funker.jobs.history.records.MAX_SAMPLE_BYTES", 4500)
    assert history.remove_old(0.0) == 1
    assert history.payload_samples(ids).keys() == {ids[1]}
    assert found_ids(history) == ["a2", "a1"]


def test_pages_and_the_slowest_calls_are_found(history: CallHistoryStore) -> None:
    durations = {"a1": 5, "a2": 900, "b3": 70, "b4": 70, "b5": 70}
    history.add([a_record(id, run_ms=ms) for id, ms in durations.items()], ROUTER)
    assert found_ids(history, limit=2) == ["b5", "b4"]
    assert found_ids(history, limit=2, after="b4" * 16) == ["b3", "a2"]
    assert found_ids(history, after="a1" * 16) == found_ids(history, after="77" * 16) == []
    assert found_ids(history, slowest=True) == ["a2", "b5", "b4", "b3", "a1"]
    assert found_ids(history, slowest=True, after="b4" * 16) == ["b3", "a1"]


def test_a_tree_has_all_calls_that_belong_together(history: CallHistoryStore) -> None:
    calls = {"a1": "", "b1": "a1", "b2": "a1", "c1": "b2", "d1": "", "e1": "d1"}
    history.add([a_record(id, parent=parent * 16) for id, parent in calls.items()], ROUTER)
    for id in ("a1", "b1", "c1"):
        assert {record.id[:2] for record in history.tree(id * 16)} == {"a1", "b1", "b2", "c1"}
    assert history.tree("77" * 16) == []
    history.add([a_record("f1", parent="99" * 16)], ROUTER)
    assert [record.id[:2] for record in history.tree("f1" * 16)] == ["f1"]


def test_records_of_an_earlier_release_get_their_duration(store_location: str) -> None:
    with contextlib.closing(Store(store_location)) as store:
        CallHistoryStore(store).add([a_record("a1", run_ms=7), a_record("a2", queue_ms=9)], ROUTER)
        with store.transaction() as connection:
            for change in ("DROP INDEX receipts_slowest", "DROP INDEX receipts_parent"):
                connection.execute(sa.text(change))
            for column in ("took_ms", "parent"):
                connection.execute(sa.text(f"ALTER TABLE receipts DROP COLUMN {column}"))
    with contextlib.closing(Store(store_location)) as store:
        assert found_ids(CallHistoryStore(store), slowest=True) == ["a2", "a1"]


def test_routers_that_did_not_send_all_records_leave_gaps(history: CallHistoryStore) -> None:
    killed = ROUTER._replace(epoch="1e" * 16, heard_at=NOW - 50)
    ended = ROUTER._replace(epoch="2e" * 16, heard_at=NOW - 30, complete=True)
    full = ROUTER._replace(dropped=7, dropped_at=NOW - 40)
    for router in (killed, ended, full):
        history.add([], router)
    assert history.gaps(0.0, ROUTER.epoch) == [Gap(NOW - 50, 0), Gap(NOW - 40, 7)]
    assert history.gaps(NOW - 45, ROUTER.epoch) == [Gap(NOW - 40, 7)]
    # An old gap isn't reported for later calls.
    assert history.gaps(NOW - 35, ROUTER.epoch) == []
