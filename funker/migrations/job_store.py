"""Migrates a job store, in SQLite or PostgreSQL, within the transaction that opens it.

Missing columns and indexes are created from the current tables. A new column needs a
`server_default` for existing rows, and may have an entry in `_BACKFILLS`. Other changes are:

- A repair, which fills in what an earlier release left out of a row. That release can still use
  the store, as it must after a failed `funker up`. So repairs run at every start. Each finds its
  rows with a partial index, which the database maintains for any release, and which is normally
  empty.
- A new version, for a change that earlier releases would misread. They refuse the store afterwards.
"""

# ruff: noqa: S608 - all SQL is put together from constants

from __future__ import annotations

import json
from collections.abc import Callable
from typing import NamedTuple

import sqlalchemy as sa

from funker.protocol.key_permissions import CONTROL

#: The SQL statements that lead to each version from the one before.
_VERSIONS = {
    2: (
        "UPDATE jobs SET size = length(body) + coalesce(length(answer), 0)",
        "DROP INDEX jobs_next",
        "DROP INDEX jobs_due",
        "DROP INDEX jobs_created",
        "DROP INDEX jobs_key",
    ),
    # Exclude held jobs from this index. The new version also locks out the job service
    # up to release 0.2.0-2, which would run held jobs and mistake a suspension for a result.
    3: ("DROP INDEX IF EXISTS jobs_later",),
}
VERSION = max(_VERSIONS)

_DURATIONS = ("queue_ms", "start_ms", "run_ms")
#: The value of an added column in existing rows, by dialect, table and column.
_BACKFILLS = {
    ("sqlite", "receipts", "took_ms"): " + ".join(
        f"coalesce(json_extract(record, '$.{name}'), 0)" for name in _DURATIONS
    ),
    ("postgresql", "receipts", "took_ms"): " + ".join(
        f"coalesce((record::json ->> '{name}')::bigint, 0)" for name in _DURATIONS
    ),
}


def migrate(connection: sa.Connection, metadata: sa.MetaData, version: int) -> None:
    """Bring a store of this `version` to the format of `metadata`. All its tables must exist."""
    _add_columns(connection, metadata)
    for next_version in range(version + 1, VERSION + 1):
        for statement in _VERSIONS[next_version]:
            connection.exec_driver_sql(statement)
    _add_indexes(connection, metadata)
    if connection.dialect.name == "postgresql":
        # The planner estimates each term of a condition alone, and would expect many rows.
        connection.exec_driver_sql("SET LOCAL enable_seqscan = off")
    for repair in _REPAIRS:
        _run(connection, repair)


def _add_columns(connection: sa.Connection, metadata: sa.MetaData) -> None:
    inspector = sa.inspect(connection)
    for table in metadata.sorted_tables:
        existing = {column["name"] for column in inspector.get_columns(table.name)}
        for column in table.columns:
            if column.name not in existing:
                definition = sa.schema.CreateColumn(column).compile(dialect=connection.dialect)
                connection.exec_driver_sql(f"ALTER TABLE {table.name} ADD COLUMN {definition}")
                if backfill := _BACKFILLS.get((connection.dialect.name, table.name, column.name)):
                    connection.execute(table.update().values({column.name: sa.text(backfill)}))


def _add_indexes(connection: sa.Connection, metadata: sa.MetaData) -> None:
    """Create the missing indexes, and replace those that lack a column."""
    inspector = sa.inspect(connection)
    for table in metadata.sorted_tables:
        existing = {
            each["name"]: each["column_names"] for each in inspector.get_indexes(table.name)
        }
        for index in table.indexes:
            if index.name not in existing:
                index.create(connection, checkfirst=True)
            elif len(existing[index.name]) < len(index.expressions):
                index.drop(connection)
                index.create(connection)


class _Repair(NamedTuple):
    index_name: str
    table: str
    #: The table's column with the job's ID.
    job: str
    #: Selects the rows that need the repair. Another condition needs another name for the index.
    condition: str
    #: Gets the query for the IDs of the jobs with such rows.
    apply: Callable[[sa.Connection, str], None]


def _run(connection: sa.Connection, repair: _Repair) -> None:
    index, table, job, condition, apply = repair
    # With `IF NOT EXISTS`, PostgreSQL would lock the table against other job services.
    if not sa.inspect(connection).has_index(table, index):
        connection.execute(sa.text(f"CREATE INDEX {index} ON {table} ({job}) WHERE {condition}"))
    job_ids = f"SELECT {job} FROM {table} WHERE {condition}"
    if connection.execute(sa.text(f"{job_ids} LIMIT 1")).first():
        apply(connection, job_ids)


_IS_UNORDERED = "begun_after IS NULL AND position > 0"


def _order_steps(connection: sa.Connection, job_ids: str) -> None:
    """Derive the journal's order from the positions, which are all there is up to release 0.2.0-3.

    A step that was still open at an earlier repair may have ended since, under such a release.
    """
    connection.exec_driver_sql(
        f"""UPDATE steps SET
            begun_after = position - 1,
            sequence = CASE WHEN state IN ('done', 'dead', 'cancelled') THEN position ELSE 0 END
        WHERE job IN ({job_ids})
            AND (({_IS_UNORDERED}) OR (sequence = 0 AND begun_after = position - 1))"""
    )


_IS_UNCOUNTED = (
    "step_bytes IS NULL AND child_bytes IS NULL AND kind != 'sleep' AND answer IS NOT NULL"
)


def _count_results(connection: sa.Connection, job_ids: str) -> None:
    """Store the total sizes of each job's results, which are missing up to release 0.2.0-4."""
    for total, is_counted in (("step_bytes", "child = ''"), ("child_bytes", "child != ''")):
        connection.exec_driver_sql(
            f"""UPDATE steps SET {total} = totals.size
            FROM (
                SELECT job, sum(length(answer)) AS size FROM steps
                WHERE job IN ({job_ids}) AND {is_counted} AND kind != 'sleep'
                GROUP BY job
            ) AS totals
            WHERE steps.job = totals.job AND {is_counted} AND {_IS_UNCOUNTED}"""
        )


#: Also selects the checks of an earlier repair, because the job may have more patches by now. They
#: end with a nested object, unlike those of the job service, which end with the number `loaded`.
_HAS_UNCHECKED_PATCHES = "patches != '' AND (patch_checks = '' OR patch_checks LIKE '%}}')"


def _check_patches(connection: sa.Connection, job_ids: str) -> None:
    """Apply each true patch to all steps. Up to release 0.2.0-5, only its answer is recorded."""
    query = f"SELECT id, patches, patch_checks FROM jobs WHERE id IN ({job_ids})"
    changes = []
    for id, patches, stored_checks in connection.execute(sa.text(query)):
        true_names = [name for name, (answer, _) in json.loads(patches).items() if answer]
        by_name = {name: {"position": 0, "images": []} for name in true_names}
        if (checks := json.dumps({"patches": by_name})) != stored_checks:
            changes.append({"id": id, "checks": checks})
    if changes:
        connection.execute(
            sa.text("UPDATE jobs SET patch_checks = :checks WHERE id = :id"), changes
        )


#: With `caller = ''`, SQLite would read all such jobs through another index.
_IS_OWNERLESS_RUN = "length(caller) = 0 AND substr(source, 1, 9) = 'schedule:'"


def _assign_runs(connection: sa.Connection, job_ids: str) -> None:
    """Give scheduled jobs to the controller. Up to release 0.4.0, they are the shared key's."""
    connection.execute(
        sa.text(f"UPDATE jobs SET caller = :owner WHERE id IN ({job_ids})"), {"owner": CONTROL}
    )


_REPAIRS = (
    _Repair("jobs_ownerless_runs", "jobs", "id", _IS_OWNERLESS_RUN, _assign_runs),
    _Repair("steps_unordered", "steps", "job", _IS_UNORDERED, _order_steps),
    _Repair("steps_uncounted", "steps", "job", _IS_UNCOUNTED, _count_results),
    _Repair("jobs_unchecked", "jobs", "id", _HAS_UNCHECKED_PATCHES, _check_patches),
)
