"""Moves between real stores: what arrives, what stays, and what an interruption leaves."""

from __future__ import annotations

import contextlib
import json
import signal
import sqlite3
import subprocess
import sys
import tracemalloc

import pytest
import sqlalchemy as sa

from funker.backends import job_stores
from funker.jobs.db import preview_names
from funker.jobs.db.schema import jobs, metadata, notes, runners, steps
from funker.jobs.move import command, transfer
from funker.jobs.move import rows as rows_module
from funker.jobs.move.merge import later_schedule_note
from funker.jobs.queue.store import NewJob
from funker.jobs.triggers.cron import add_runs
from funker.progress_log import progress_handler
from funker.spec import Triggers
from tests.job_stores import new_location, open_current

NOW = 1_800_000_000.0  # a full hour
HOURLY = {"report": Triggers(schedule="0 * * * *", missed="all", overlap=True)}
PHASES = ("copied", "marked", "committed")
KILLED_MOVE = """
import os, sys
from funker.jobs.db.database import Database
from funker.jobs.move.transfer import move
old, new, phase = sys.argv[1:]
move(Database(old), Database(new), lambda ended: ended == phase and os.kill(os.getpid(), 9))
"""


@pytest.fixture
def open_store(tmp_path, request):
    """Open a new store of a kind. It gets the attribute `location`."""
    with contextlib.ExitStack() as stack:

        def open_one(kind):
            place = tmp_path / f"{len([*tmp_path.glob('*.db')])}.db"
            if kind == "postgresql":
                place = request.getfixturevalue("postgres")
            location = new_location(place)
            store = stack.enter_context(contextlib.closing(open_current(location)))
            store.location = location
            return store

        yield open_one


#: For the tests whose statements differ between the databases. Opening PostgreSQL is slow.
in_each_direction = pytest.mark.parametrize(
    "stores", ["sqlite postgresql", "postgresql sqlite", "postgresql postgresql"], indirect=True
)


@pytest.fixture
def stores(request, open_store):
    return [open_store(kind) for kind in getattr(request, "param", "sqlite postgresql").split()]


def move(old, new):
    report = command.run("move", old.location, new.location)
    assert "error" not in report
    return report


def rows(store, table, *where):
    query = sa.select(table).where(*where).order_by(*table.primary_key.columns)
    with store.transaction() as connection:
        return [dict(row) for row in connection.execute(query).mappings()]


def write(store, statement):
    with store.transaction() as connection:
        connection.execute(statement)


def runnable(store):
    return {row["id"] for row in rows(store, jobs, jobs.c.state.in_(["waiting", "running"]))}


def full_row(table, **values):
    """Return a row in which no column has its default."""
    samples = {str: "text", bytes: b"\0\xff", int: 7, float: 1.5, bool: True}
    return {column.name: samples[column.type.python_type] for column in table.c} | values


@in_each_direction
def test_every_column_of_every_table_arrives_and_comes_back(stores):
    old, new = stores
    tables = [table for table in metadata.sorted_tables if table not in (notes, runners)]
    for table in tables:
        special = {"state": "waiting", "owner": ""} if table is jobs else {}
        write(old, table.insert().values(full_row(table, **special)))
    before = {table.name: rows(old, table) for table in tables}

    assert move(old, new)["unfinished"] == 1
    assert {table.name: rows(new, table) for table in tables} == before
    assert old.get("text").state == "moved:waiting"
    assert rows(old, steps) == before["steps"]

    write(new, steps.update().values(answer=b"newer"))
    before["steps"][0]["answer"] = b"newer"
    move(new, old)
    assert {table.name: rows(old, table) for table in tables} == before
    assert runnable(new) == set()


def test_the_move_knows_all_tables_of_the_job_service():
    def tables(module):
        program = f"import {module}, funker.jobs.db.schema as s; print(sorted(s.metadata.tables))"
        return subprocess.check_output([sys.executable, "-c", program])

    assert tables("funker.jobs.move.command") == tables("funker.jobs.server")


@in_each_direction
def test_a_running_job_is_taken_over_and_its_idempotency_key_still_applies(stores):
    old, new = stores
    job = NewJob("order", idempotency_key="order-1")
    (id,) = old.add([job], NOW)
    old.begin([id], NOW, {"router": 1})
    move(old, new)
    assert old.claim_running() == {}
    assert new.claim_running() == {id: False}
    assert (new.get(id).attempt, json.loads(new.get(id).routers)) == (1, {"router": 1})
    assert new.add([job], NOW) == [id]


def test_a_finished_original_cannot_be_retried(stores):
    old, new = stores
    (id,) = old.add([NewJob("order")], NOW)
    write(old, jobs.update().values(state="dead", is_due=False, ended_at=NOW))
    move(old, new)
    assert (old.restart([id], NOW), new.restart([id], NOW)) == (0, 1)


def test_a_repeated_move_brings_back_no_job_that_has_run(stores):
    old, new = stores
    old.add([NewJob("order")], NOW)
    move(old, new)
    write(new, jobs.delete())
    assert move(old, new)["jobs"] == 0
    assert rows(new, jobs) == []


def test_a_move_back_returns_no_name_to_a_preview_that_has_lost_it(stores):
    old, new = stores
    preview_names.claim(old, "send-mail", "shop", NOW)
    move(old, new)
    preview_names.record(new, {}, ["send-mail"], NOW)
    move(new, old)
    assert preview_names.project_of(old, "send-mail") is None


@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize("direction", ["forward", "back"])
def test_a_killed_move_can_be_repeated_or_reversed(open_store, phase, direction):
    kinds = ["sqlite", "postgresql"] if direction == "forward" else ["postgresql", "sqlite"]
    old, new = map(open_store, kinds)
    ids = set(old.add([NewJob("order"), NewJob("order", share="ann", at_once=1)], NOW))
    write(old, steps.insert().values(full_row(steps, job=min(ids))))
    words = [sys.executable, "-c", KILLED_MOVE, old.location, new.location, phase]
    assert subprocess.run(words, check=False).returncode == -signal.SIGKILL
    assert runnable(old) == (ids if phase == "copied" else set())
    assert runnable(new) == (ids if phase == "committed" else set())
    assert transfer.count_unfinished(old) == 2

    source, destination = (old, new) if direction == "forward" else (new, old)
    move(source, destination)
    assert (runnable(source), runnable(destination)) == (set(), ids)
    assert len(rows(destination, steps)) == 1
    assert transfer.count_unfinished(source) == 0


@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize("kinds", ["sqlite postgresql", "postgresql sqlite"])
def test_a_move_that_loses_its_database_can_be_repeated(open_store, postgres, kinds, phase):
    old, new = map(open_store, kinds.split())
    ids = set(old.add([NewJob("order")], NOW))
    watcher = open_store("postgresql")
    others = "backend_type = 'client backend' AND pid != pg_backend_pid()"
    end_sessions = f"SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE {others}"
    with contextlib.suppress(transfer.FunkerError):
        transfer.move(old, new, lambda end: end == phase and write(watcher, sa.text(end_sessions)))
    assert not runnable(old) & runnable(new)
    move(old, new)
    assert (runnable(old), runnable(new)) == (set(), ids)


def test_an_interrupted_move_is_not_continued_to_a_third_store(open_store):
    old, new, third = map(open_store, ["sqlite"] * 3)
    old.add([NewJob("order")], NOW)
    subprocess.run(
        [sys.executable, "-c", KILLED_MOVE, old.location, new.location, "committed"], check=False
    )
    report = command.run("move", old.location, third.location)
    assert f"to {new.name} was interrupted" in report["error"]
    assert runnable(third) == set()


@in_each_direction
def test_moved_jobs_are_merged_with_those_of_the_destination(stores):
    old, new = stores
    copies = [NewJob("order", id=id) for id in ("newer there", "newer here")]
    own, twin, *_ = new.add([NewJob("order"), NewJob("order", idempotency_key="k"), *copies], NOW)
    moved, duplicate, *_ = old.add(
        [NewJob("order"), NewJob("order", idempotency_key="k"), *copies], NOW
    )
    for store, id in ((new, "newer there"), (old, "newer here")):
        write(store, jobs.update().where(jobs.c.id == id).values(attempt=2))
    for store, name in ((old, "old"), (new, "new")):
        for job in copies:
            write(store, steps.insert().values(full_row(steps, job=job.id, name=name)))

    assert move(old, new)["duplicates"] == 1
    assert runnable(new) == {own, twin, moved, "newer there", "newer here"}
    assert runnable(old) == set()
    assert new.get(duplicate).state == "dead"
    assert twin in new.get(duplicate).error
    journals = [(step["job"], step["name"]) for step in rows(new, steps)]
    assert journals == [("newer here", "old"), ("newer there", "new")]


def scheduled_hours(store):
    ticks = [int(job["source"].rpartition("@")[2]) for job in rows(store, jobs)]
    return sorted((tick - NOW) / 3600 for tick in ticks)


def check_schedules(store, hour):
    with store.transaction():
        add_runs(store, HOURLY, NOW + hour * 3600)


@pytest.mark.parametrize("hours_in_new_store", [[], [3.5], [2.5, 3.5]])
def test_a_schedule_neither_repeats_nor_skips(stores, hours_in_new_store):
    old, new = stores
    for hour in (0.5, 2.2):
        check_schedules(old, hour)
    for hour in hours_in_new_store:
        check_schedules(new, hour)
    move(old, new)
    check_schedules(new, 4.5)
    assert scheduled_hours(new) == [1, 2, 3, 4]
    check_schedules(old, 4.5)
    assert runnable(old) == set()


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        ("", '["@hourly", 3600]', '["@hourly", 3600]'),
        ('["@hourly", 10]', '["@hourly", 4000]', '["@hourly", 10]'),
        ('["@daily", 0]', '["@hourly", 10]', '["@hourly", 10]'),
    ],
)
def test_the_later_state_of_a_removed_new_or_changed_schedule_wins(one, other, expected):
    assert later_schedule_note(one, other) == later_schedule_note(other, one) == expected


def test_values_that_only_sqlite_accepts_arrive_in_postgresql(open_store):
    old, new = open_store("sqlite"), open_store("postgresql")
    long_key = "".join(chr(0x4E00 + number * 7919 % 20000) for number in range(3000))
    keys = ["a\0b", long_key + "1", long_key + "2"]
    ids = old.add([NewJob("order", b"\0\xff", idempotency_key=k, retries=2**40) for k in keys], NOW)
    write(old, steps.insert().values(full_row(steps, job=ids[0], name="a\0b")))
    with contextlib.closing(sqlite3.connect(old.location)) as connection, connection:
        connection.execute("UPDATE jobs SET share = CAST(x'61ff' AS TEXT), parent = ?", ["p" * 40])
    assert move(old, new)["altered"] == 4
    assert runnable(new) == set(ids)
    assert (new.get(ids[0]).body, new.get(ids[0]).share) == (b"\0\xff", "a\ufffd")
    assert len(rows(new, steps)) == 1


@pytest.mark.parametrize("kinds", ["sqlite postgresql", "postgresql sqlite"])
def test_large_bodies_are_moved_one_at_a_time(open_store, kinds):
    old, new = map(open_store, kinds.split())
    body = bytes(2**20)
    ids = set(old.add([NewJob("order", body)] * 40 + [NewJob("order")] * 450, NOW))
    tracemalloc.start()
    try:
        move(old, new)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert runnable(new) == ids
    assert peak < 20 * len(body)


@pytest.mark.parametrize("action", ["inspect", "check", "move"])
def test_one_database_under_two_urls_is_left_alone(open_store, action):
    store = open_store("postgresql")
    ids = set(store.add([NewJob("order")], NOW))
    assert command.run(action, store.location, f"{store.location}&sslmode=disable")["is_same"]
    assert runnable(store) == ids


def test_a_store_of_a_later_release_gets_no_jobs(stores):
    old, new = stores
    ids = set(old.add([NewJob("order")], NOW))
    new.set_metadata("version", "99")
    report = command.run("move", old.location, new.location)
    assert (report["failed"], runnable(old)) == ("new", ids)
    assert "is of version 99" in report["error"]


def test_a_store_that_a_job_service_uses_keeps_its_jobs(open_store, monkeypatch):
    old, new = open_store("postgresql"), open_store("sqlite")
    ids = set(old.add([NewJob("order")], NOW))
    old.renew_claim()
    monkeypatch.setattr(transfer, "CLAIM_TTL_S", 0.1)
    assert "another job service uses" in command.run("move", old.location, new.location)["error"]
    assert runnable(old) == ids


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://ann:hunter2@/jobs?host=/nonexistent",
        "postgresql://ann@/jobs?host=/nonexistent&password=hunter2",
        "postgresql://ann:a@hunter2@/jobs?host=/nonexistent",
    ],
)
def test_an_error_has_no_password(open_store, url):
    store = open_store("sqlite")
    for old, new in ((url, store.location), (store.location, url)):
        report = command.run("move", old, new)
        assert report["error"]
        assert "hunter2" not in json.dumps(report)


#: What the destination has of each job before the move, as the columns that differ.
EARLIER_COPIES = {
    "nothing": None,
    "a copy that is behind": lambda _: {"attempt": 1},
    "a job with its idempotency key": lambda n: {"id": f"twin{n}", "source": "call"},
    "a job for its event": lambda n: {"id": f"twin{n}", "idempotency_key": None},
    "a moved job with its keys": lambda n: {"id": f"twin{n}", "state": "moved:done"},
}


@pytest.mark.parametrize("earlier", EARLIER_COPIES)
def test_postgresql_reads_a_few_rows_for_each_moved_job(stores, earlier, monkeypatch):
    def fill(store, changes):
        new_jobs = [
            full_row(jobs, id=str(n), idempotency_key=str(n), source=f"event:{n}") | changes(n)
            for n in range(number)
        ]
        with store.transaction() as connection:
            connection.execute(jobs.insert(), new_jobs)
            connection.execute(steps.insert(), [full_row(steps, job=job["id"]) for job in new_jobs])

    def count_reads(phase):
        if phase == "copied":
            with new.transaction() as connection:
                reads.append(connection.scalar(sa.text(rows_read)))

    rows_read = "SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_user_tables"
    monkeypatch.setattr(rows_module, "BATCH_ROWS", 5)
    old, new = stores
    number, reads = 150, []
    fill(old, lambda _: {})
    if changes := EARLIER_COPIES[earlier]:
        fill(new, changes)
    assert transfer.move(old, new, count_reads).jobs == number
    assert reads[0] <= 10 * number


def test_a_move_shows_its_progress(open_store, capsys, monkeypatch):
    old, new = open_store("sqlite"), open_store("sqlite")
    old.add([NewJob("order")] * 250, NOW)
    monkeypatch.setattr(command, "PROGRESS_INTERVAL_S", 0)
    move(old, new)
    lines, shown = capsys.readouterr().out.splitlines(), []
    with progress_handler(shown.append):
        for line in lines:
            job_stores.show_progress(line)
    assert shown == [
        "copied 200 of 250 jobs",
        "copied 250 of 250 jobs",
        "marking 250 jobs in the old store as moved",
    ]
    assert "was killed" in job_stores.StoreReport.parse(lines).error
