"""Stores per-minute rollups of call metrics, by function and version.

Each router writes separate rows, because two routers can serve parts of the same minute.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.schema import metadata
from funker.telemetry.rollups import MINUTE_S, Rollup

#: Target number of rollups in a baseline. Longer histories are sampled at even intervals.
SAMPLE_SIZE = 300
#: Characters of the router's epoch to store, enough to distinguish routers.
_EPOCH_PREFIX_LENGTH = 8
#: Rollup fields that are columns. The other fields are stored as JSON.
_KEY_FIELDS = ("function", "version", "at")

_rollups = sa.Table(
    "call_minutes",
    metadata,
    sa.Column("function", sa.Text, primary_key=True),
    sa.Column("at", sa.Integer, primary_key=True),
    sa.Column("version", sa.Integer, primary_key=True),
    sa.Column("router", sa.String(_EPOCH_PREFIX_LENGTH), primary_key=True),
    sa.Column("counts", sa.Text, nullable=False),
    sqlite_with_rowid=False,
)
_c = _rollups.c
sa.Index("call_minutes_at", _c.at)


class RollupStore:
    """The table of rollups. Methods raise the same errors as `Database.transaction`."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def add(self, rollups: Sequence[Rollup], epoch: str) -> None:
        """Store rollups from the router with this epoch."""
        rows = []
        for rollup in sorted(rollups, key=lambda rollup: rollup[:3]):
            fields = rollup._asdict()
            key = {name: fields.pop(name) for name in _KEY_FIELDS}
            text = json.dumps(fields, separators=(",", ":"))
            rows.append({**key, "router": epoch[:_EPOCH_PREFIX_LENGTH], "counts": text})
        self._database.upsert(_rollups, rows)

    def since(self, at: float, function: str = "") -> list[Rollup]:
        """Return the rollups that start at or after `at`, oldest first."""
        query = sa.select(_rollups).where(_c.at >= at).order_by(_c.at)
        return self._read(query.where(_c.function == function) if function else query)

    def newest(self) -> tuple[int, int]:
        """Return the start time and row count of the newest minute, or (0, 0) if there is none."""
        query = sa.select(_c.at, sa.func.count()).group_by(_c.at).order_by(_c.at.desc()).limit(1)
        with self._database.reading() as connection:
            row = connection.execute(query).one_or_none()
        return (0, 0) if row is None else (row[0], row[1])

    def last(self, function: str, since: float) -> int:
        """Return the start time of a function's newest rollup, or 0 if it has none."""
        query = sa.select(sa.func.max(_c.at)).where(_c.function == function, _c.at >= since)
        with self._database.reading() as connection:
            return connection.scalar(query) or 0

    def version_before(self, function: str, version: int, since: float, at: float) -> int | None:
        """Return the last other version with calls between `since` and `at`, or None."""
        with self._database.reading() as connection:
            filters = (_c.function == function, _c.at >= since, _c.at <= at)
            query = sa.select(_c.version).where(*filters, _c.version != version)
            query = query.order_by(_c.at.desc()).limit(1)
            previous: int | None = connection.scalar(query)
        return previous

    def sample(self, function: str, version: int, since: float, at: float) -> list[Rollup]:
        """Return about `SAMPLE_SIZE` rollups of a version, evenly spaced from `since` to `at`."""
        filters = (_c.function == function, _c.version == version, _c.at >= since, _c.at < at)
        query = sa.select(_rollups).where(*filters).order_by(_c.at)
        rollups = self._read(query.limit(SAMPLE_SIZE))
        if len(rollups) < SAMPLE_SIZE:
            return rollups
        first = rollups[0].at // MINUTE_S * MINUTE_S
        last = int(at // MINUTE_S) * MINUTE_S
        step = max(1, (last - first) // MINUTE_S // SAMPLE_SIZE) * MINUTE_S
        return self._read(query.where(_c.at.in_(range(first, last, step))))

    def remove_old(self, before: float) -> None:
        with self._database.transaction() as connection:
            connection.execute(_rollups.delete().where(_c.at < before))

    def _read(self, query: sa.Select[*tuple[Any, ...]]) -> list[Rollup]:
        with self._database.reading() as connection:
            rows = connection.execute(query).all()
        return [
            Rollup.from_json(
                {"function": function, "version": version, "at": at, **json.loads(counts)}
            )
            for function, at, version, _, counts in rows
        ]
