"""Large inputs and results are stored once, apart from their jobs, and as long as these are."""

from __future__ import annotations

import random
from contextlib import closing
from pathlib import Path

import pytest
import sqlalchemy as sa

from funker.jobs.db import bodies, schema
from funker.jobs.db.schema import body_references, chunks, jobs, runners
from funker.jobs.move import transfer
from funker.jobs.queue import journal, search, step_rows, steps
from funker.jobs.queue.journal import Reached
from funker.jobs.queue.store import NewJob, State, Store, Transition

NOW = 1_000_000.0
LARGE = random.Random(1).randbytes(100_000)


def stored_bytes(store: Store) -> int:
    with store.transaction() as connection:
        return sum(
            connection.scalar(sa.select(sa.func.sum(sa.func.length(column)))) or 0
            for column in (chunks.c.data, schema.steps.c.answer)
        )


def run(store: Store, id: str, answer: bytes, state: State = State.DONE) -> None:
    (job,) = store.begin([id], NOW, {})
    assert store.end(job, Transition(state, answer=answer), NOW)


@pytest.mark.parametrize("size", [0, bodies.MAX_INLINE_BYTES, bodies.MAX_INLINE_BYTES + 1, 100_000])
def test_each_reader_gets_the_whole_input_and_result(store: Store, size: int) -> None:
    body, answer = LARGE[:size], LARGE[:size][::-1]
    new = NewJob("echo", body, idempotency_key="key")
    (id,) = store.add([new], NOW)
    assert store.heads(NOW, lambda _: 1)["echo"][0].size == size
    (job,) = store.begin([id], NOW, {})
    assert job.body == store.running([id])[0].body == body
    store.end(job, Transition(State.DONE, answer=answer), NOW)
    for found in (store.get(id), store.duplicate_of(new), *store.with_key("key")):
        assert found
        assert (found.body, found.answer) == (body, answer)


def test_the_jobs_of_an_event_share_their_input_until_the_last_is_removed(store: Store) -> None:
    ids = store.add([NewJob(f"f{n}", LARGE, source="event:1") for n in range(3)], NOW)
    store.add([NewJob("f0", LARGE, source="event:1")], NOW)  # a duplicate
    for id in ids:
        assert stored_bytes(store) == len(LARGE)
        run(store, id, b"")
        store.remove([id])
    assert stored_bytes(store) == 0


def test_only_the_result_of_the_last_attempt_is_kept(store: Store) -> None:
    (id,) = store.add([NewJob("echo")], NOW)
    run(store, id, LARGE, State.WAITING)
    run(store, id, LARGE[:50_000], State.DEAD)
    assert stored_bytes(store) == 50_000
    store.restart([id], NOW)
    assert stored_bytes(store) == 0
    assert (job := store.get(id))
    assert job.answer is None


def test_a_search_finds_the_start_of_a_large_input(store: Store) -> None:
    (id,) = store.add([NewJob("echo", b"needle" + b" " * 100_000)], NOW)
    found = search.find(store, "needle", function="", state="", caller=None, limit=9)
    assert [job.id for job in found] == [id]


def test_a_store_of_version_3_opens_with_the_large_bodies_in_its_rows(store_location: str) -> None:
    with closing(Store(store_location)) as old, old.transaction() as connection:
        done, waiting = old.add([NewJob("echo"), NewJob("echo")], NOW)
        run(old, done, b"")
        connection.execute(jobs.update().values(body=LARGE))
        connection.execute(jobs.update().where(jobs.c.id == done).values(answer=LARGE[1:]))
        for table in ("bodies", chunks.name, body_references.name):
            connection.exec_driver_sql(f"DROP TABLE {table}")
        for index in ("jobs_in_group", "jobs_ended_in_group", "jobs_by_state", "jobs_by_function"):
            connection.exec_driver_sql(f"DROP INDEX {index}")
        connection.exec_driver_sql("CREATE INDEX jobs_by_state ON jobs (state, created_at)")
        for column in ("body_id", "answer_id", "group_id", "group_index", "group_size"):
            connection.exec_driver_sql(f"ALTER TABLE jobs DROP COLUMN {column}")
        connection.exec_driver_sql("ALTER TABLE steps DROP COLUMN answer_id")
        old.set_metadata("version", "3")
    with closing(Store(store_location)) as store:
        assert store.get_metadata("version") == "3"  # which earlier releases can still use
        run(store, waiting, LARGE[1:])
        assert store.get_metadata("version") == "4"
        with store.transaction() as connection:
            indexes = {each["name"]: each for each in sa.inspect(connection).get_indexes("jobs")}
        assert indexes["jobs_by_state"]["column_names"][-1] == "group_index"
        for job in map(store.get, (done, waiting)):
            assert job
            assert (job.body, job.answer) == (LARGE, LARGE[1:])


def test_bodies_stay_whole_in_their_rows_while_an_earlier_release_shares_the_store(store: Store):
    with store.transaction() as connection:
        connection.execute(runners.insert().values(name="0123456789abcdef", leased_until=NOW))
    (id,) = store.add([NewJob("echo", LARGE)], NOW)
    run(store, id, LARGE)
    assert (stored_bytes(store), store.get_metadata("version")) == (0, "3")


def test_a_move_takes_the_bodies_there_and_back(store: Store, tmp_path: Path) -> None:
    (id,) = store.add([NewJob("echo", LARGE)], NOW)
    run(store, id, LARGE[1:])
    with closing(Store(str(tmp_path / "other.db"))) as other:
        for source, destination in ((store, other), (other, store)):
            transfer.move(source, destination)
            assert (job := destination.get(id))
            assert (job.body, job.answer) == (LARGE, LARGE[1:])
            assert destination.get_metadata("version") == "4"
            assert stored_bytes(destination) == 2 * len(LARGE) - 1


@pytest.mark.parametrize("has_ended", [False, True], ids=["awaited", "ended"])
@pytest.mark.parametrize("fate", ["removed", "retried"])
def test_a_parent_shares_the_result_of_its_child_and_keeps_it(
    store: Store, has_ended: bool, fate: str
) -> None:
    (parent,) = store.begin(store.add([NewJob("parent")], NOW), NOW, {})
    (child,) = store.add([NewJob("child", parent=parent.id)], NOW)
    actions = [
        lambda: journal.update(
            store, parent, NOW, "a", [], [Reached("c", "child", 0, child=child)]
        ),
        lambda: run(store, child, LARGE),
    ]
    for action in reversed(actions) if has_ended else actions:
        action()
    assert stored_bytes(store) == len(LARGE)
    store.remove([child]) if fate == "removed" else store.restart([child], NOW)
    (step,), _ = journal.load_page(store, parent, NOW, "b", "")
    assert (step.answer, stored_bytes(store)) == (LARGE, len(LARGE))
    store.end(parent, Transition(State.DONE), NOW)
    store.remove([parent.id])
    assert stored_bytes(store) == 0


def test_the_large_result_of_a_step_is_stored_apart_from_its_row(store: Store) -> None:
    (job,) = store.begin(store.add([NewJob("parent")], NOW), NOW, {})
    steps.complete(store, job, NOW, name="a", content_type="a/b", body=LARGE)
    journal.update(store, job, NOW, "a", [journal.Seen("a", 1, is_cancelled=True)], [])
    with store.transaction() as connection:
        assert connection.scalar(sa.select(schema.steps.c.answer)) is None
    assert [step.answer for step in step_rows.of_job(store, job.id)] == [LARGE]
    assert step_rows.listing(store, job.id, 0, None, len(LARGE) - 1)[0].is_result_omitted
    assert stored_bytes(store) == len(LARGE)
