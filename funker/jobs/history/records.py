"""Stores call records and payload samples in the job store's database.

A record is stored as JSON next to the searchable columns, so adding a field needs no migration.
Times are Unix times in seconds.

Payload samples (the first bytes of a call's input and result) have a separate table and size limit,
so that they don't evict records. Reads use a separate connection, so a slow one doesn't delay jobs.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Sequence
from typing import NamedTuple

import sqlalchemy as sa

from funker.jobs.db.database import Database, distinct_values
from funker.jobs.db.schema import metadata
from funker.protocol.call_record import CallRecord
from funker.telemetry.path_stats import endpoint_of
from funker.telemetry.payload_samples import PayloadSample

#: Storage limit for call records.
MAX_RECORD_BYTES = 256 << 20
#: Storage limit for payload samples.
MAX_SAMPLE_BYTES = 64 << 20
#: Maximum number of calls returned for one call tree.
MAX_TREE_SIZE = 1000
#: Maximum number of ancestors to follow when searching for a tree's root.
MAX_TREE_DEPTH = 100
#: Rows to delete per transaction. Job writes are blocked while it runs.
REMOVE_BATCH_SIZE = 500
#: Estimated size of a row in addition to its JSON.
ROW_OVERHEAD_BYTES = 200
#: Matches function names that are safe to index. Callers can send arbitrary names.
_is_name = re.compile(r"[!-~]{1,255}").fullmatch

#: Call records.
_records = sa.Table(
    "receipts",
    metadata,
    sa.Column("id", sa.String(32), primary_key=True),
    sa.Column("function", sa.Text, nullable=False),
    sa.Column("ended_at", sa.Double, nullable=False),
    sa.Column("failed", sa.Boolean, nullable=False),
    sa.Column("size", sa.Integer, nullable=False),
    sa.Column("record", sa.Text, nullable=False),
    # The call whose handler made this call, or empty.
    sa.Column("parent", sa.String(32), nullable=False, server_default=""),
    # Duration from the call's arrival at the router until it finished.
    sa.Column("took_ms", sa.BigInteger, nullable=False, server_default="0"),
    # The method and path pattern of an HTTP request (see `path_stats`), or empty.
    sa.Column("endpoint", sa.Text, nullable=False, server_default=""),
)
_c = _records.c
_HAS_PARENT = _c.parent != sa.literal_column("''")
# The indexes include `failed`, so searches for failed calls skip other rows.
sa.Index("receipts_function", _c.function, _c.ended_at, _c.failed)
sa.Index("receipts_ended", _c.ended_at, _c.size, _c.failed)
sa.Index("receipts_slowest", _c.took_ms, _c.function, _c.ended_at, _c.failed)
sa.Index("receipts_parent", _c.parent, sqlite_where=_HAS_PARENT, postgresql_where=_HAS_PARENT)
#: Payload samples.
_samples = sa.Table(
    "call_contents",
    metadata,
    sa.Column("id", sa.String(32), primary_key=True),
    sa.Column("ended_at", sa.Double, nullable=False),
    sa.Column("size", sa.Integer, nullable=False),
    sa.Column("contents", sa.Text, nullable=False),
)
sa.Index("call_contents_ended", _samples.c.ended_at, _samples.c.size)
#: One `RouterProgress` per router.
_routers = sa.Table(
    "receipts_routers",
    metadata,
    sa.Column("epoch", sa.String(32), primary_key=True),
    sa.Column("heard_at", sa.Double, nullable=False),
    sa.Column("dropped", sa.Integer, nullable=False),
    sa.Column("dropped_at", sa.Double, nullable=False, server_default="0"),
    sa.Column("complete", sa.Boolean, nullable=False),
)


class RouterProgress(NamedTuple):
    """How much of one router's history has been collected. The fields are SQL columns."""

    epoch: str
    #: When the router was last seen.
    heard_at: float
    #: Records that the router dropped before they were collected, and when the last of them ended.
    dropped: int
    dropped_at: float
    #: Whether the router shut down after delivering all its records.
    complete: bool


class Gap(NamedTuple):
    """`dropped` calls are missing before the time `at`. If 0, an unknown number after `at`."""

    at: float
    dropped: int


class HistoryQuery(NamedTuple):
    """Filters for a search of the call history. Empty fields match everything."""

    functions: Sequence[str] | None = None
    #: A prefix of the call ID.
    id: str = ""
    since: float = 0.0
    failed: bool = False
    limit: int = 20
    #: Pagination cursor: return only the calls that sort after the call with this ID.
    after: str = ""
    #: Sort by duration instead of by end time, both descending.
    slowest: bool = False
    until: float = 0.0
    #: A method and path pattern, such as `GET /orders/:id`.
    endpoint: str = ""
    #: The name of the caller's key.
    caller: str = ""


class CallHistoryStore:
    """Stores call records and payload samples. Methods raise like `Database.transaction`."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def add(self, records: Sequence[CallRecord], router: RouterProgress) -> None:
        """Store records from a router. If a call finishes more than once, its last record wins."""
        rows = []
        # Write in a fixed order, or two processes storing the same records could deadlock.
        for record in sorted(records, key=lambda record: record.id):
            text = json.dumps(record.to_json())
            rows.append(
                {
                    "id": record.id,
                    "function": record.function if _is_name(record.function) else "",
                    "ended_at": record.at or 0.0,
                    "failed": record.outcome != "ok",
                    "size": ROW_OVERHEAD_BYTES + len(text),
                    "record": text,
                    "parent": record.parent or "",
                    "took_ms": record.took_ms,
                    "endpoint": _endpoint(record),
                }
            )
        with self._database.transaction():
            self._database.upsert(_records, rows)
            self._database.upsert(_routers, [router._asdict()])

    def add_payload_samples(self, samples: Sequence[PayloadSample]) -> None:
        rows = []
        for sample in sorted(samples):
            text = json.dumps(sample._asdict())
            row = {"id": sample.id, "ended_at": sample.at, "size": ROW_OVERHEAD_BYTES + len(text)}
            rows.append({**row, "contents": text})
        self._database.upsert(_samples, rows)

    def payload_samples(self, ids: Collection[str]) -> dict[str, PayloadSample]:
        """Return the stored payload samples of these calls, by call ID."""
        query = sa.select(_samples.c.contents).where(_samples.c.id.in_(ids))
        with self._database.reading() as connection:
            samples = [
                PayloadSample.from_json(json.loads(text)) for text in connection.scalars(query)
            ]
        return {sample.id: sample for sample in samples}

    def find(self, search: HistoryQuery) -> list[CallRecord]:
        function: sa.ColumnElement[str] = _c.function
        ended_at: sa.ColumnElement[float] = _c.ended_at
        if search.id:  # wrap the columns in no-op expressions to force use of the primary key index
            function = function.concat("")
            ended_at = ended_at + 0
        sort_column = _c.took_ms if search.slowest else ended_at
        query = sa.select(_c.record).order_by(sort_column.desc(), _c.id.desc()).limit(search.limit)
        if search.functions is not None:
            query = query.where(function.in_(search.functions))
        if search.id:
            query = query.where(_c.id >= search.id, _c.id < f"{search.id}g")
        if search.since:
            query = query.where(_c.ended_at >= search.since)
        if search.until:
            query = query.where(_c.ended_at < search.until)
        if search.endpoint:
            query = query.where(_c.endpoint == _storable(search.endpoint))
        if search.caller:
            # Quotes within JSON strings are escaped, so only the field itself can match. Unlike
            # LIKE in SQLite, `replace` is case-sensitive.
            field = json.dumps({"caller": search.caller})[1:-1]
            query = query.where(sa.func.replace(_c.record, field, "") != _c.record)
        if search.failed:
            query = query.where(_c.failed)
        with self._database.reading() as connection:
            if search.after:
                cursor = sa.select(sort_column, _c.id).where(_c.id == search.after)
                if (row := connection.execute(cursor).first()) is None:
                    return []
                query = query.where(
                    sa.tuple_(sort_column, _c.id) < sa.tuple_(*map(sa.literal, row))
                )
            return [CallRecord.from_json(json.loads(text)) for text in connection.scalars(query)]

    def tree(self, id: str) -> list[CallRecord]:
        """Return the call tree that contains this call: the root and its descendants."""
        with self._database.reading() as connection:

            def records(*where: sa.ColumnElement[bool], limit: int) -> list[CallRecord]:
                query = sa.select(_c.record).where(*where).order_by(_c.ended_at).limit(limit)
                return [
                    CallRecord.from_json(json.loads(text)) for text in connection.scalars(query)
                ]

            root = level = records(_c.id == id, limit=1)
            for _ in range(MAX_TREE_DEPTH):
                if not (level and level[0].parent):
                    break
                if not (level := records(_c.id == level[0].parent, limit=1)):
                    break
                root = level
            records_by_id = {record.id: record for record in root}
            level = root
            while level and len(records_by_id) < MAX_TREE_SIZE:
                parents = [record.id for record in level]
                children = records(
                    _HAS_PARENT, _c.parent.in_(parents), limit=MAX_TREE_SIZE - len(records_by_id)
                )
                level = [record for record in children if record.id not in records_by_id]
                records_by_id |= {record.id: record for record in level}
            return [*records_by_id.values()]

    def functions(self) -> list[str]:
        with self._database.reading() as connection:
            return [*connection.scalars(distinct_values(_c.function))]

    def gaps(self, since: float, current_epoch: str) -> list[Gap]:
        """Return the gaps in the history since a time. `current_epoch` is the live router's."""
        query = sa.select(_routers).where(_routers.c.heard_at >= since)
        gaps = []
        with self._database.reading() as connection:
            for router in (RouterProgress(*row) for row in connection.execute(query)):
                if router.dropped and router.dropped_at >= since:
                    gaps.append(Gap(router.dropped_at, router.dropped))
                if not router.complete and router.epoch != current_epoch:
                    gaps.append(Gap(router.heard_at, 0))
        return sorted(gaps)

    def remove_old(self, before: float) -> int:
        """Delete one batch of rows that are older than `before` or exceed the size limits.

        Returns the number of rows deleted, which is 0 once nothing is left to delete.
        """
        with self._database.transaction() as connection:
            connection.execute(_routers.delete().where(_routers.c.heard_at < before))
        removed = 0
        for table, max_bytes in ((_records, MAX_RECORD_BYTES), (_samples, MAX_SAMPLE_BYTES)):
            cutoff = max(before, self._size_cutoff(table, max_bytes))
            oldest = (
                sa.select(table.c.id).where(table.c.ended_at < cutoff).order_by(table.c.ended_at)
            )
            with self._database.transaction() as connection:
                delete = table.delete().where(table.c.id.in_(oldest.limit(REMOVE_BATCH_SIZE)))
                removed += connection.execute(delete).rowcount
        return removed

    def _size_cutoff(self, table: sa.Table, max_bytes: int) -> float:
        """Return the time before which rows must be deleted to fit the table into `max_bytes`.

        Assumes that all rows have the same size.
        """
        with self._database.reading() as connection:
            query = sa.select(sa.func.sum(table.c.size), sa.func.count()).select_from(table)
            total, count = connection.execute(query).one()
            if (total or 0) <= max_bytes:
                return 0.0
            newest = sa.select(table.c.ended_at).order_by(table.c.ended_at.desc()).limit(1)
            return (
                connection.scalar(newest.offset(max(int(count * max_bytes / total) - 1, 0))) or 0.0
            )


def _endpoint(record: CallRecord) -> str:
    return _storable(endpoint_of(record.method, record.path or "")) if record.method else ""


def _storable(text: str) -> str:
    """Escape NUL and lone surrogates, which databases reject. Callers can send any text."""
    return text.encode("unicode_escape").decode()
