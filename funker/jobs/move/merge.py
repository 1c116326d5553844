"""Copies the rows of one store into another, which may have rows already.

The tables and columns come from `metadata`. A table with a column `job` belongs to the jobs: its
rows are copied, kept or replaced together with their job. In all other tables, the destination's
row wins a conflict, unless this module has a rule for the table.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import sqlalchemy as sa

from funker.jobs.dashboard import sign_in_codes
from funker.jobs.db.database import Database
from funker.jobs.db.schema import (
    HAS_IDEMPOTENCY_KEY,
    IS_DERIVED,
    bodies,
    chunks,
    jobs,
    metadata,
    notes,
    raise_version_for_bodies,
    runners,
)
from funker.jobs.history import records, replica_store, rollup_store
from funker.jobs.move.rows import Row, RowReader
from funker.jobs.queue.store import FINAL, MOVED, State
from funker.jobs.triggers import cron
from funker.spec import SpecError
from funker.spec.policies.schedule import Schedule

#: Importing these modules adds their tables to `metadata`.
_TABLE_MODULES = (records, replica_store, rollup_store, sign_in_codes)

IS_MOVED = jobs.c.state.startswith(MOVED)
#: The values that take a job out of the queue's indexes, whatever its state.
NOT_QUEUED = {"is_due": False, "is_held": False}
#: The prefix of the notes about moves.
MOVE_NOTES = "move:"
#: The prefix of the notes with each schedule's last run.
SCHEDULE_NOTES = cron.metadata_key("")
#: Notes that describe the store itself.
_OWN_NOTES = ("version", "release", "looked")
#: For tables whose rows are updated, the column that is greater in the newer row.
_UPDATED_AT = {"receipts": "ended_at", "receipts_routers": "heard_at"}
#: What a progress message calls the rows of a table.
_DESCRIPTIONS = {bodies: "large bodies", chunks: "chunks of large bodies"}

#: Receives a message with `{}` for the number of rows so far, and that number.
OnProgress = Callable[[str, int], None]

_c = jobs.c


@dataclass(slots=True, kw_only=True)
class Counts:
    """What a move has done."""

    jobs: int = 0
    unfinished: int = 0
    #: Unfinished jobs that were stored as dead, because another job has their key.
    duplicates: int = 0
    #: Rows with a value that the destination couldn't store as it was.
    altered: int = 0


def copy_all(reader: RowReader, destination: Database, on_progress: OnProgress) -> Counts:
    """Copy everything but the jobs that were moved earlier, in the destination's transaction."""
    counts = Counts()
    skipped: set[str] = set()

    def batches(table: sa.Table, what: str, *where: sa.ColumnElement[bool]) -> Iterator[list[Row]]:
        total = reader.count(table, *where)
        done = 0
        for batch in reader.batches(table, *where):
            yield batch
            done += len(batch)
            on_progress(f"copied {{}} of {total} {what}", done)

    _prefer_indexes(destination)
    for batch in batches(jobs, "jobs", ~IS_MOVED):
        with destination.errors():
            skipped |= _add_jobs(destination, batch, counts)
    for table in _tables_of_jobs():
        for batch in batches(table, table.name, sa.exists().where(_c.id == table.c.job, ~IS_MOVED)):
            _insert(destination, table, [row for row in batch if row["job"] not in skipped])
    is_own = notes.c.name.in_(_OWN_NOTES) | notes.c.name.startswith(MOVE_NOTES)
    for batch in reader.batches(notes, ~is_own):
        with destination.errors():
            _add_notes(destination, batch)
    for table in metadata.sorted_tables:
        if table not in (jobs, notes, runners, *_tables_of_jobs()):
            for batch in batches(table, _DESCRIPTIONS.get(table, "rows of the call history")):
                _insert(destination, table, batch)
    if reader.count(bodies):
        with destination.errors(), destination.transaction() as connection:
            raise_version_for_bodies(connection)
    counts.altered = reader.altered
    return counts


def delete_jobs(connection: sa.Connection, *where: sa.ColumnElement[bool]) -> None:
    for table in _tables_of_jobs():
        connection.execute(table.delete().where(table.c.job.in_(sa.select(_c.id).where(*where))))
    connection.execute(jobs.delete().where(*where))


def later_schedule_note(stored: str, incoming: str) -> str:
    """Choose between two notes of a function's schedule, so that no run repeats or is skipped.

    A note has the time of the last run, or else the time at which its store first saw the schedule.
    """
    if not (stored and incoming):
        return stored or incoming
    parsed = {note: json.loads(note) for note in (stored, incoming)}
    schedule = parsed[stored][0]

    def time_of(note: str) -> float:
        return float(parsed[note][1])

    if schedule != parsed[incoming][0]:
        return max(parsed, key=time_of)
    try:
        runs = [
            note for note in parsed if Schedule(schedule).latest(time_of(note)) == time_of(note)
        ]
    except SpecError:  # written by another release
        runs = [*parsed]
    return max(runs, key=time_of) if runs else min(parsed, key=time_of)


def _tables_of_jobs() -> list[sa.Table]:
    return [table for table in metadata.tables.values() if "job" in table.c]


def _prefer_indexes(destination: Database) -> None:
    """Keep PostgreSQL from scanning a whole table for each batch, until the transaction ends.

    It would plan each lookup while the table is almost empty, and keep that plan.
    """
    if destination.is_shared:
        with destination.errors(), destination.transaction() as connection:
            connection.exec_driver_sql("SET LOCAL enable_seqscan = off")


def _add_jobs(destination: Database, batch: Sequence[Row], counts: Counts) -> set[str]:
    """Add jobs. Return the IDs of those whose copy in the destination stays."""
    with destination.transaction() as connection:
        by_id = {row["id"]: row for row in batch}
        existing = connection.execute(
            sa.select(_c.id, _c.state, _c.attempt).where(_c.id.in_(by_id))
        ).mappings()
        replaced: set[str] = set()
        kept: set[str] = set()
        for stored in existing.all():
            is_behind = _progress(dict(stored)) < _progress(by_id[stored["id"]])
            (replaced if is_behind else kept).add(stored["id"])
        if replaced:  # without the join of `delete_jobs`, whose plan may read all steps
            for column in (*(table.c.job for table in _tables_of_jobs()), _c.id):
                connection.execute(column.table.delete().where(column.in_(replaced)))
        # A running job without an owner is taken over by the next job service, as after a restart.
        rows = [row | {"owner": ""} for row in batch if row["id"] not in kept]
        insert = destination.insert(jobs).on_conflict_do_nothing()
        if rows:
            connection.execute(insert, rows)
        added = set(connection.scalars(sa.select(_c.id).where(_c.id.in_(by_id))))
        for row in rows:
            if row["id"] not in added:
                counts.duplicates += _add_duplicate(connection, row)
            counts.jobs += 1
            counts.unfinished += row["state"] not in FINAL
        return kept


def _progress(job: Mapping[str, Any]) -> tuple[int, int]:
    """Order two copies of one job, which a restored backup or dump can produce."""
    if job["state"].startswith(MOVED):
        return (-1, 0)
    return (job["attempt"], 2 if job["state"] in FINAL else int(job["state"] == State.RUNNING))


def _add_duplicate(connection: sa.Connection, row: Row) -> bool:
    """Add a job whose idempotency key, event or scheduled run another job has.

    An unfinished one must neither run a second time nor be lost, so it becomes dead, and a person
    decides. Returns whether that happened.
    """
    twins = _twins(connection, row)
    without_keys = {"idempotency_key": None, "source": "call"}
    live = [twin.id for twin in twins if not twin.state.startswith(MOVED)]
    is_stopped = bool(live) and row["state"] not in FINAL
    if live:
        row |= without_keys
    else:
        connection.execute(
            jobs.update().where(_c.id.in_([twin.id for twin in twins])).values(without_keys)
        )
    if is_stopped:
        message = f"not continued after a move, because the job {live[0]} has the same key"
        error = json.dumps({"code": "cancelled", "message": message})
        row |= NOT_QUEUED | {"state": State.DEAD, "ended_at": time.time(), "error": error}
    connection.execute(jobs.insert(), [row])
    return is_stopped


def _twins(connection: sa.Connection, row: Row) -> list[sa.Row[str, str, str, str]]:
    """Return the function's jobs that have this job's idempotency key or source."""
    # The function isn't in the queries, or the database may choose to read all of its jobs.
    query = sa.select(_c.id, _c.state, _c.function, _c.caller)
    found: list[sa.Row[str, str, str, str]] = []
    if (key := row["idempotency_key"]) is not None:
        same_key = connection.execute(query.where(HAS_IDEMPOTENCY_KEY, _c.idempotency_key == key))
        found += (job for job in same_key if job.caller == row["caller"])
    if row["source"] != "call":
        found += connection.execute(query.where(IS_DERIVED, _c.source == row["source"]))
    return [job for job in found if job.function == row["function"]]


def _add_notes(destination: Database, batch: Sequence[Row]) -> None:
    with destination.transaction() as connection:
        query = sa.select(notes).where(notes.c.name.in_([row["name"] for row in batch]))
        stored = {note.name: note.value for note in connection.execute(query)}
        for row in batch:
            if row["name"] in stored and row["name"].startswith(SCHEDULE_NOTES):
                row["value"] = later_schedule_note(stored[row["name"]], row["value"])
            else:
                row["value"] = stored.get(row["name"], row["value"])
        destination.upsert(notes, batch)


def _insert(destination: Database, table: sa.Table, rows: Collection[Row]) -> None:
    if not rows:
        return
    insert = destination.insert(table)
    if time_column := _UPDATED_AT.get(table.name):
        insert = insert.on_conflict_do_update(
            index_elements=[*table.primary_key.columns],
            set_={column.name: insert.excluded[column.name] for column in table.c},
            where=table.c[time_column] < insert.excluded[time_column],
        )
    else:
        insert = insert.on_conflict_do_nothing()
    with destination.errors(), destination.transaction() as connection:
        connection.execute(insert, [*rows])
