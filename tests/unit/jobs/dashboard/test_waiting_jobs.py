"""Counting waiting jobs, on SQLite and PostgreSQL."""

import asyncio
import threading
from contextlib import closing
from types import SimpleNamespace

import sqlalchemy as sa

from funker.jobs.dashboard import waiting_jobs
from funker.jobs.dashboard.baselines import Baselines
from funker.jobs.dashboard.overview import Overview
from funker.jobs.dashboard.waiting_jobs import WaitingJobCounter, count_waiting
from funker.jobs.db.database import BadStore
from funker.jobs.history.rollup_store import RollupStore
from funker.jobs.queue.store import NewJob, State, Transition
from funker.protocol.status import WaitingJobs
from tests.due_jobs import due_jobs
from tests.job_stores import new_store

NOW = 1_000_000.0


def test_each_waiting_job_counts_in_one_state(store):
    def after_call(ended):
        (job,) = store.begin(store.add([NewJob("add")], NOW - 100), NOW - 100, {})
        if ended:
            store.end(job, ended, NOW - 100)

    for ended in (None, Transition(State.DONE), Transition(State.DEAD)):
        after_call(ended)
    after_call(Transition(State.WAITING, NOW + 60, failures=1))
    after_call(Transition(State.WAITING, NOW + 60, is_paused=True))
    after_call(Transition(State.WAITING, NOW - 20, is_paused=True))
    store.add([NewJob("add", due_at=NOW + 60), NewJob("add", priority=-1)], NOW - 50)
    store.add([NewJob("add", due_at=NOW - 10, priority=1)], NOW - 40)
    store.cancel(*store.add([NewJob("add")], NOW - 90), NOW)
    store.add([NewJob("keyed", share="acme", at_once=1)] * 3, NOW - 30)
    add = WaitingJobs(due=3, delayed=2, suspended=1, due_age_s=50)
    # No runner has looked at the jobs yet, as in a paused controller.
    assert count_waiting(store, NOW) == {"add": add, "keyed": WaitingJobs(due=3, due_age_s=30)}
    due_jobs(store, NOW - 5, limit=1)
    keyed = WaitingJobs(due=1, held=2, due_age_s=5, held_age_s=30)
    assert count_waiting(store, NOW) == {"add": add, "keyed": keyed}


def test_sqlite_reads_only_the_indexes_of_waiting_jobs(tmp_path):
    def explain(_, cursor, statement, values, *__):
        program = cursor.connection.execute(f"EXPLAIN {statement}", values).fetchall()
        roots = dict(cursor.connection.execute("SELECT rootpage, name FROM sqlite_schema"))
        opened = {row[2]: roots[row[3]] for row in program if row[1] == "OpenRead"}
        read.update(opened[row[2]] for row in program if row[1] == "Column" and row[2] in opened)

    read = set()
    with closing(new_store(tmp_path / "jobs.db")) as store:
        sa.event.listen(store._read_engine, "before_cursor_execute", explain)
        count_waiting(store, NOW)
    assert read == {"jobs_turn", "jobs_held", "jobs_scheduled"}


async def test_a_count_and_a_submission_do_not_wait_for_each_other(store):
    with store.transaction():
        store.add([NewJob("add")], NOW)
        assert await WaitingJobCounter(store).read() == {}


async def test_the_counts_are_unknown_while_the_store_hangs_or_fails(store, monkeypatch):
    def hang():
        with store.reading():
            is_hanging.set()
            may_go_on.wait()

    monkeypatch.setattr(waiting_jobs, "MAX_AGE_S", 0)
    counter, is_hanging, may_go_on = WaitingJobCounter(store), threading.Event(), threading.Event()
    store.add([NewJob("add")], NOW)
    assert (await counter.read())["add"].due == 1

    threading.Thread(target=hang).start()
    is_hanging.wait()
    with monkeypatch.context() as patch:
        patch.setattr(waiting_jobs, "COUNT_TIMEOUT_S", 0.05)
        unknown = await asyncio.gather(counter.read(), counter.read())
    may_go_on.set()
    assert unknown == [None, None]
    assert (await counter.read())["add"].due == 1

    with store.transaction() as connection:
        connection.exec_driver_sql("ALTER TABLE jobs RENAME TO gone")
    assert await counter.read() is None


def test_the_overview_says_that_the_count_is_unknown_while_the_store_fails(store, monkeypatch):
    async def query(*_, **__):
        return {"functions": {"add": {"wanted": 1, "running": 1}}}

    def kinds():
        baselines = Baselines(RollupStore(store))
        router = SimpleNamespace(query=query)
        overview = Overview(SimpleNamespace(store=store), baselines, router, lambda: False)
        return [condition.kind for condition in asyncio.run(overview.read()).conditions["add"]]

    def fail(*_):
        raise BadStore("disk I/O error")

    assert kinds() == []
    monkeypatch.setattr(waiting_jobs, "count_waiting", fail)
    assert kinds() == ["uncounted"]
