"""Stores the changes of functions' replica counts."""

from __future__ import annotations

from collections.abc import Sequence

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.schema import metadata
from funker.telemetry.replica_counts import ReplicaChange

_changes = sa.Table(
    "replica_changes",
    metadata,
    sa.Column("function", sa.Text, primary_key=True),
    sa.Column("at", sa.Double, primary_key=True),
    sa.Column("before", sa.Integer, nullable=False),
    sa.Column("after", sa.Integer, nullable=False),
    sqlite_with_rowid=False,
)
_c = _changes.c
sa.Index("replica_changes_at", _c.at)


class ReplicaStore:
    """The table of changes. Methods raise the same errors as `Database.transaction`."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def add(self, changes: Sequence[ReplicaChange]) -> None:
        # A statement may write each key only once, and two processes must use the same order.
        by_key = {(change.function, change.at): change for change in changes}
        self._database.upsert(_changes, [by_key[key]._asdict() for key in sorted(by_key)])

    def since(self, at: float, function: str) -> list[ReplicaChange]:
        """Return a function's changes at or after `at`, oldest first."""
        query = sa.select(_changes).where(_c.function == function, _c.at >= at).order_by(_c.at)
        with self._database.reading() as connection:
            return [ReplicaChange(*row) for row in connection.execute(query)]

    def remove_old(self, before: float) -> None:
        with self._database.transaction() as connection:
            connection.execute(_changes.delete().where(_c.at < before))
