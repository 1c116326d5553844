"""The job store's queries and state transitions, on SQLite and PostgreSQL."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from funker.jobs.queue import waiting_places
from funker.jobs.queue.scheduling import expiry
from funker.jobs.queue.scheduling.predecessors import postpone_successors, wake_successor
from funker.jobs.queue.store import DueJob, Job, NewJob, State, Store, Transition
from funker.protocol.errors import QueueFull
from tests.due_jobs import due_jobs
from tests.job_stores import new_store

NOW = 1_000_000.0
ROUTERS = {"0e" * 16: 7}


def begin_due(
    store: Store, now: float = NOW, *, limit: int = 10, busy: Sequence[str] = ()
) -> list[Job]:
    due = due_jobs(store, now, limit=limit, saturated=busy)
    return store.begin([job.id for job in due], now, ROUTERS)


def test_a_running_job_and_its_routers_survive_a_restart(store: Store, store_location: str) -> None:
    (id,) = store.add([NewJob("add", b"[1]", caller="shop")], NOW)
    (job,) = begin_due(store)
    store.add_routers([id], {"1e" * 16: 1})
    store.release_claim()
    store.close()
    after = Store(store_location)
    assert after.claim_running() == {id: False}
    (recovered,) = after.running([id])
    after.close()
    assert (recovered.id, recovered.body, recovered.caller, recovered.attempt) == (
        id,
        b"[1]",
        "shop",
        1,
    )
    assert recovered == job._replace(routers=recovered.routers)
    assert all(epoch in recovered.routers for epoch in ("0e" * 16, "1e" * 16))


def test_setting_the_clock_back_delays_only_jobs_with_a_time_of_their_own(store: Store) -> None:
    immediate, _ = store.add([NewJob("add"), NewJob("add", due_at=NOW + 60)], NOW)
    (again,) = store.add([NewJob("mail")], NOW - 1)
    (job,) = begin_due(store, limit=1, busy=["add"])
    store.end(job, Transition(State.WAITING, due_at=NOW + 2, failures=1), NOW)
    earlier = NOW - 3600
    assert [job.id for job in begin_due(store, earlier)] == [immediate]
    store.limit_retry_delays(earlier)
    assert [job.id for job in begin_due(store, earlier)] == [again]
    assert store.next_due() == NOW + 60


def test_due_jobs_are_sorted_by_priority_and_time_without_busy_functions(
    store: Store,
) -> None:
    jobs = [
        NewJob("add", due_at=NOW - 1),
        NewJob("add", due_at=NOW - 2),
        NewJob("add", due_at=NOW, priority=1),
        NewJob("add", due_at=NOW + 5),
        NewJob("mail", due_at=NOW),
    ]
    first, second, urgent, later, mail = store.add(jobs, NOW)
    assert [job.id for job in begin_due(store, busy=["mail"])] == [urgent, second, first]
    assert store.next_due() == NOW + 5
    assert [job.id for job in begin_due(store, NOW + 5, limit=1)] == [mail]
    assert [job.id for job in begin_due(store, NOW + 5)] == [later]
    assert store.next_due() is None


@pytest.mark.parametrize(
    "fields",
    [
        {"id": "1d" * 16},
        {"idempotency_key": "order 7", "caller": "shop"},
        {"source": "schedule:nightly@12"},
    ],
)
def test_an_existing_job_is_not_added_again(store: Store, fields: dict[str, str]) -> None:
    (first,) = store.add([NewJob("add", **fields)], NOW)  # type: ignore[arg-type]
    again, other = store.add([NewJob("add", **fields), NewJob("add")], NOW)  # type: ignore[arg-type]
    assert again == first != other
    if "id" not in fields:
        (of_another,) = store.add([NewJob("mail", **fields)], NOW)  # type: ignore[arg-type]
        assert of_another != first


def test_callers_do_not_share_idempotency_keys(store: Store) -> None:
    jobs = [NewJob("add", idempotency_key="7", caller=caller) for caller in ("ann", "bob")]
    assert len(set(store.add(jobs, NOW))) == 2


def test_jobs_and_their_metadata_are_stored_atomically(store: Store) -> None:
    store.add([NewJob("add")], NOW, notes={"tick": "12"})
    store.set_metadata("tick", "13")
    assert store.get_metadata("tick") == "13"
    assert store.get_metadata("other") is None
    with pytest.raises(AttributeError):
        store.add([NewJob("add"), None], NOW, notes={"tick": "14"})  # type: ignore[list-item]
    assert store.get_metadata("tick") == "13"
    assert len(store.ls()) == 1


def test_a_failed_job_waits_for_its_retry_and_gets_a_new_call(store: Store) -> None:
    store.add([NewJob("add")], NOW)
    (job,) = begin_due(store)
    store.end(job, Transition(State.WAITING, due_at=NOW + 9, failures=1, error={"code": "x"}), NOW)
    assert begin_due(store) == []
    (again,) = begin_due(store, NOW + 9)
    assert (again.attempt, again.failures) == (2, 1)
    store.end(again, Transition(State.DONE, answer=b"3"), NOW + 10, [NewJob("mail")])
    assert [one.function for one in begin_due(store, NOW + 10)] == ["mail"]


def test_the_many_failed_jobs_of_one_function_do_not_hide_those_of_another(store, monkeypatch):
    monkeypatch.setattr("funker.jobs.queue.store.SCAN_BATCH_SIZE", 3)
    for at, function in enumerate(["quiet"] * 2 + ["noisy"] * 5):
        store.add([NewJob(function)], NOW + at)
        (job,) = begin_due(store, NOW + at)
        store.end(job, Transition(State.DEAD, error={"code": "x"}), NOW + at)
    store.add([NewJob("healthy")], NOW + 9)
    assert store.failed_by_function() == {"noisy": 3, "quiet": 2}


def test_failed_jobs_are_counted_apart_from_unauthorized_ones(store: Store) -> None:
    for at in (NOW, NOW + 9):
        store.add([NewJob("add"), NewJob("old")], at)
        for job in begin_due(store, at):
            store.end(job, Transition(State.DEAD, error={"code": "x"}), at)
    store.add([NewJob("add")], NOW + 9)
    (job,) = begin_due(store, NOW + 9)
    store.end(job, Transition(State.DEAD, error={"code": "unauthorized"}), NOW + 9)
    assert store.failed_by_function() == {"add": 2, "old": 2}
    assert store.latest_failures(unauthorized=True) == [("add", NOW + 9)]
    assert store.count(function="add") == {**dict.fromkeys(State, 0), "dead": 3}
    assert store.count(caller="ann")["dead"] == 0


def test_the_last_finished_jobs_are_listed(store: Store) -> None:
    ids = store.add([NewJob("add")] * 4, NOW)
    for n, (job, state) in enumerate(
        zip(store.begin(ids, NOW, {}), (State.DONE, State.LOST, State.DONE), strict=False)
    ):
        store.end(job, Transition(state), NOW + n)
    assert {job.id for job in store.last_ended(1)} == {ids[1], ids[2]}


def test_only_waiting_jobs_are_cancelled_and_only_finished_jobs_are_restarted_or_removed(
    store: Store,
) -> None:
    waiting, running = store.add([NewJob("add", due_at=NOW + 9), NewJob("add")], NOW)
    begin_due(store)
    assert store.cancel(waiting, NOW)
    assert not store.cancel(running, NOW)
    assert store.restart([waiting, running], NOW) == 1
    assert store.remove([waiting, running]) == 0
    assert store.cancel(waiting, NOW)
    assert store.remove_old(NOW) == 0
    assert store.remove_old(NOW + 1) == 1
    assert [job.id for job in store.ls()] == [running]


def test_a_full_disk_raises_a_typed_error_and_changes_nothing(tmp_path: Path) -> None:
    store = new_store(tmp_path / "jobs.db")
    store.add([NewJob("add")], NOW)

    def allow(pages: int) -> None:
        with store.transaction() as connection:
            connection.exec_driver_sql(f"PRAGMA max_page_count={pages}")

    allow(1)  # SQLite keeps the existing pages
    with pytest.raises(QueueFull, match="full"):
        store.add([NewJob("add"), NewJob("add", b"x" * 100_000)], NOW)
    assert len(store.ls()) == 1
    allow(1_000_000)
    store.add([NewJob("add", b"x" * 100_000)], NOW)
    assert len(store.ls()) == 2
    store.close()


def test_a_caller_s_oldest_finished_jobs_are_removed_first(store: Store) -> None:
    anns = NewJob("add", bytes(1000), caller="ann")
    waiting, *ended = [store.add([anns], NOW + number)[0] for number in range(4)]
    (others,) = store.add([NewJob("add", bytes(9000), caller="bob")], NOW)
    for id in (others, *ended):
        store.cancel(id, NOW)
    assert store.trim("ann", 10_000) == 4 * 2024
    assert store.trim("ann", 5000) == 2 * 2024
    assert {job.id for job in store.ls()} == {waiting, others, ended[-1]}
    assert store.trim("ann", 0) == 2024


DEBOUNCED = DueJob("1", "add", 2, debounce="page")


@pytest.mark.parametrize(
    ("work", "index"),
    [
        (lambda store: due_jobs(store, NOW, limit=1), "jobs_later"),
        (Store.next_due, "jobs_later"),
        (lambda store: expiry.expire(store, NOW), "jobs_expiring"),
        (lambda store: store._head("add", 9), "jobs_turn"),
        (lambda store: store.count_due("add", 9), "jobs_turn"),
        (lambda store: store.limit_retry_delays(NOW), "jobs_later"),
        (Store.claim_running, "jobs_running"),
        (lambda store: postpone_successors(store, [DEBOUNCED], NOW), "jobs_debounced"),
        (lambda store: wake_successor(store, DEBOUNCED, NOW), "jobs_debounced"),
        (lambda store: waiting_places.workflows(store, "add"), "jobs_retrying"),
        (lambda store: waiting_places.count(store, "add"), "jobs_retrying"),
        (lambda store: store.last_ended(1), "jobs_done"),
        (lambda store: store.done_sizes(NOW), "jobs_done"),
        (lambda store: store.remove_old(NOW), "jobs_done"),
        (lambda store: store.remove_old(NOW, is_dead=True), "jobs_dead"),
    ],
)
def test_sqlite_uses_the_right_index_for_each_query(
    tmp_path: Path, work: Callable[[Store], object], index: str
) -> None:
    store, plans = Store(str(tmp_path / "jobs.db")), list[str]()

    # Prepared and ordinary statements both reach the driver through this method.
    def explain_and_execute(cursor, statement: str, values, *_) -> None:
        if not statement.startswith("BEGIN"):
            plan = cursor.connection.execute(f"EXPLAIN QUERY PLAN {statement}", values)
            plans.extend(row[3] for row in plan)
        cursor.execute(statement, values)

    store._engine.dialect.do_execute = explain_and_execute
    work(store)
    store.close()
    assert any(re.search(f"jobs USING (COVERING )?INDEX {index}", plan) for plan in plans), plans
    assert not [plan for plan in plans if "jobs_by_state" in plan or "TEMP B-TREE" in plan]
