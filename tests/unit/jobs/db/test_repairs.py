"""The repairs of rows that earlier releases have written, on SQLite and PostgreSQL."""

# ruff: noqa: F811 - `job` is an imported fixture

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import closing

import pytest
import sqlalchemy as sa

from funker.jobs.db import schema
from funker.jobs.history import records
from funker.jobs.queue import journal, patches, step_rows, steps
from funker.jobs.queue.children import result_sizes
from funker.jobs.queue.journal import Reached, Seen
from funker.jobs.queue.step_rows import Step
from funker.jobs.queue.store import Job, Store
from funker.migrations import job_store
from funker.protocol.messages import JSON
from tests.effort import combinations
from tests.releases import RELEASES, since, unpacked
from tests.unit.jobs.queue.test_journal import start_children, succeed
from tests.unit.jobs.queue.test_steps import NOW, complete_step, job  # noqa: F401

CHILD = "c" * 32
RECEIPTS = records._records


def start(store_location: str) -> None:
    Store(store_location).close()


def add_step(store: Store, job: Job, name: str, **columns) -> None:
    step_rows.put(store, None, Step(job.id, name, **{"kind": "step", "state": "done", **columns}))


def set_columns(store: Store, table: sa.Table, *where, **columns) -> None:
    with store.transaction() as connection:
        connection.execute(table.update().where(*where).values(columns))


def order(store: Store, job: Job) -> dict[str, tuple[int | None, int]]:
    return {
        step.name: (step.begun_after, step.sequence) for step in step_rows.of_job(store, job.id)
    }


def totals(store: Store, job: Job) -> tuple[int, int]:
    return result_sizes.total(store, job.id), result_sizes.total(store, job.id, of_children=True)


def set_patches(store: Store, **answers: bool) -> None:
    stored = {name: [answer, NOW] for name, answer in answers.items()}
    set_columns(store, schema.jobs, patches=json.dumps(stored))


def required_positions(store: Store, job: Job) -> dict[str, int | None]:
    required = patches.journal_fields(store, job, "image")["required_patches"]
    return {name: patch["position"] for name, patch in required.items()}


def all_rows(store: Store) -> list[set[tuple]]:
    with store.transaction() as connection:
        tables = (schema.jobs, schema.steps)
        return [{*map(tuple, connection.execute(table.select()))} for table in tables]


def test_steps_without_a_journal_get_the_order_of_their_positions(store, job, store_location):
    add_step(store, job, "done", position=1)
    add_step(store, job, "dead", position=2, state="dead")
    add_step(store, job, "running", position=3, state="running")
    add_step(store, job, "waiting", position=4, state="waiting", kind="wait")
    add_step(store, job, "in a branch")
    add_step(store, job, "early signal", kind="")
    start(store_location)
    assert order(store, job) == {
        "done": (0, 1),
        "dead": (1, 2),
        "running": (2, 0),
        "waiting": (3, 0),
        "in a branch": (None, 0),
        "early signal": (None, 0),
    }


def test_steps_that_an_earlier_release_takes_after_a_repair_get_their_order(
    store, job, store_location
):
    add_step(store, job, "approved", position=1, state="waiting", kind="wait")
    start(store_location)
    set_columns(store, schema.steps, state="done")
    add_step(store, job, "ship", position=2)
    start(store_location)
    assert order(store, job) == {"approved": (0, 1), "ship": (1, 2)}


def test_results_without_totals_are_counted_also_after_an_earlier_repair(
    store, job, store_location
):
    add_step(store, job, "own", answer=b"12")
    add_step(store, job, "signal", answer=b"123", kind="")
    add_step(store, job, "nap", answer=b"null", kind="sleep")
    add_step(store, job, "child", answer=b"1234567", kind="child", child=CHILD)
    add_step(store, job._replace(id="other"), "own", answer=b"1")
    start(store_location)
    assert (totals(store, job), totals(store, job._replace(id="other"))) == ((5, 7), (1, 0))

    complete_step(store, job, "counted", b"1234")
    add_step(store, job, "later", answer=b"1")
    add_step(store, job, "later child", answer=b"1", kind="child", child=CHILD)
    start(store_location)
    assert totals(store, job) == (10, 8)


@pytest.mark.parametrize("first", [True, False])
def test_true_patches_without_checks_apply_to_all_steps_also_after_an_earlier_repair(
    store, job, store_location, first
):
    set_patches(store, loaded=first, vat=False)
    start(store_location)
    expected = {"loaded": 0} if first else {}
    assert required_positions(store, job) == expected

    set_patches(store, loaded=first, vat=False, fraud=True)
    start(store_location)
    assert required_positions(store, job) == expected | {"fraud": 0}


@pytest.mark.parametrize(
    ("checks", "expected"),
    [
        ({}, {}),  # a retry has lifted the checks
        ({"patches": {}, "loaded": 2, "refused": 0}, {}),
        ({"patches": {"a": {"position": 3, "images": []}}, "loaded": 2, "refused": 1}, {"a": 3}),
    ],
)
def test_the_checks_of_a_job_service_stay(store, job, store_location, checks, expected):
    set_patches(store, a=True)
    set_columns(store, schema.jobs, patch_checks=json.dumps(checks))
    start(store_location)
    assert required_positions(store, job) == expected


def test_nothing_that_this_release_writes_needs_a_repair(store, job, store_location):
    reached = [
        Reached("charge", "step", 0),
        Reached("nap", "sleep", 0),
        Reached("go", "wait", 0, 9),
    ]
    journal.update(store, job, NOW, "a", [], reached)
    complete_step(store, job, "charge")
    complete_step(store, job, "early signal")
    steps.begin(store, job, NOW, name="by the step protocol", run="a")
    steps.complete(store, job, NOW, name="by the step protocol", content_type=JSON, body=b"")
    succeed(store, *start_children(store, job, 1))
    journal.update(store, job, NOW, "a", [Seen("charge", 1)], [])
    patches.record(store, job, {"fraud": True}, NOW, "image")
    with store.transaction() as connection:
        for repair in job_store._REPAIRS:
            query = f"SELECT count(*) FROM {repair.table} WHERE {repair.condition}"
            assert connection.scalar(sa.text(query)) == 0, repair.index_name
    before = all_rows(store)
    start(store_location)
    assert all_rows(store) == before


@pytest.mark.parametrize("repair", job_store._REPAIRS, ids=lambda repair: repair.index_name)
def test_a_start_finds_the_rows_to_repair_without_reading_the_table(store, repair):
    explain = "EXPLAIN" if store.is_shared else "EXPLAIN QUERY PLAN"
    query = f"{explain} SELECT {repair.job} FROM {repair.table} WHERE {repair.condition} LIMIT 1"
    with store.transaction() as connection:
        schema.migrate(connection, "the store")
        assert repair.index_name in str(connection.execute(sa.text(query)).all())


def test_a_start_that_is_interrupted_leaves_the_repairs_to_the_next(store, job, store_location):
    add_step(store, job, "charge", position=1, answer=b"12")
    before = all_rows(store)

    def interrupted_start() -> None:
        with store.transaction() as connection:
            schema.migrate(connection, "the store")
            raise InterruptedError

    with pytest.raises(InterruptedError):
        interrupted_start()
    assert all_rows(store) == before
    start(store_location)
    assert (order(store, job), totals(store, job)) == ({"charge": (0, 1)}, (2, 0))


def test_a_new_column_is_filled_from_the_existing_rows(store, store_location):
    blank = {str: "", int: 0, float: 0.0, bool: False}
    row = {
        column.name: blank[column.type.python_type]
        for column in RECEIPTS.columns
        if not (column.nullable or column.server_default)
    }
    with store.transaction() as connection:
        connection.execute(RECEIPTS.insert(), row | {"record": '{"queue_ms": 3, "run_ms": 40}'})
        for index in RECEIPTS.indexes:
            index.drop(connection)
        connection.exec_driver_sql("ALTER TABLE receipts DROP COLUMN took_ms")
    with closing(Store(store_location)) as opened, opened.transaction() as connection:
        assert connection.scalar(sa.select(RECEIPTS.c.took_ms)) == 43


#: Adds a job with the program of an earlier release, as its restored job service would.
ADD_JOB = """
import importlib, os, sys
name = "funker.jobs.queue.store" if os.path.isdir("funker/jobs/queue") else "funker.jobs.store"
module = importlib.import_module(name)
assert module.__file__.startswith(os.getcwd())
store = module.Store(sys.argv[1])
print(*store.add([module.NewJob("add")], 5.0), store.get(sys.argv[2]).function)
"""


@pytest.fixture(scope="module")
def release(request, tmp_path_factory):
    return unpacked(RELEASES[request.param], tmp_path_factory.mktemp("release"))


@pytest.mark.parametrize(
    ("release", "store_place"),
    combinations(since("0.2.0-3"), ["sqlite", "postgresql"]),
    indirect=True,
)
def test_an_earlier_release_can_use_a_repaired_store(release, store, job, store_location):
    add_step(store, job, "charge", position=1, answer=b"12")
    set_patches(store, fraud=True)
    start(store_location)
    command = [sys.executable, "-c", ADD_JOB, store_location, job.id]
    done = subprocess.run(command, cwd=release, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    id, function = done.stdout.split()
    assert (function, store.get(id).function) == ("order", "add")
