"""Reads a table in batches of bounded size, as values that the destination can store.

SQLite accepts any value in any column. PostgreSQL refuses NUL and invalid UTF-8 in text, integers
and strings that exceed their type, and very long values in an index.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Any

import sqlalchemy as sa

Row = dict[str, Any]

#: Rows per batch. A row that is larger than `LARGE_ROW_BYTES` is a batch of its own.
BATCH_ROWS = 200
LARGE_ROW_BYTES = 64 * 1024
#: PostgreSQL limits an index entry to 2704 bytes, for all its columns together.
_MAX_INDEXED_BYTES = 2000
_MAX_INTEGER = 2**31 - 1
_DIGEST_CHARS = 16


class RowReader:
    """Reads rows in the transaction of `connection`. `to_postgresql` describes the destination."""

    def __init__(self, connection: sa.Connection, *, to_postgresql: bool) -> None:
        self._connection = connection
        self._from_sqlite = connection.dialect.name == "sqlite"
        self._to_postgresql = to_postgresql
        #: The number of rows with a value that had to be changed.
        self.altered = 0

    def count(self, table: sa.Table, *where: sa.ColumnElement[bool]) -> int:
        query = sa.select(sa.func.count()).select_from(table).where(*where)
        return self._connection.scalar(query) or 0

    def batches(self, table: sa.Table, *where: sa.ColumnElement[bool]) -> Iterator[list[Row]]:
        query = sa.select(*(self._selected(column).label(column.name) for column in table.c))
        size: sa.ColumnElement[int] = sa.literal_column("0")
        for column in table.c:
            if isinstance(column.type, sa.Text | sa.LargeBinary):
                # SQLite knows the length of a blob without reading it, unless it is cast.
                value = self._selected(column) if isinstance(column.type, sa.Text) else column
                size += sa.func.coalesce(sa.func.length(value), 0)
        adapted = _adapted_columns(table) if self._from_sqlite else []
        for condition, count in (
            (size <= LARGE_ROW_BYTES, BATCH_ROWS),
            (size > LARGE_ROW_BYTES, 1),
        ):
            streamed = query.where(*where, condition).execution_options(yield_per=count)
            with self._connection.execute(streamed) as result:
                for batch in result.mappings().partitions(count):
                    yield [self._adapt(dict(row), adapted) for row in batch]

    def _selected(self, column: sa.Column[Any]) -> sa.ColumnElement[Any]:
        """Select text from SQLite as bytes, because its driver fails on invalid UTF-8."""
        if self._from_sqlite and isinstance(column.type, sa.String | sa.LargeBinary):
            return sa.cast(column, sa.LargeBinary)
        return column

    def _adapt(self, row: Row, columns: list[tuple[str, bool, int | None]]) -> Row:
        is_altered = False
        for name, is_text, limit in columns:
            if (stored := row[name]) is None:
                continue
            if is_text:
                row[name] = stored.decode(errors="replace")
                if self._to_postgresql and (b"\0" in stored or (limit and len(stored) > limit)):
                    row[name] = _storable(row[name], limit)
                is_altered |= row[name].encode() != stored
            elif self._to_postgresql and abs(stored) > _MAX_INTEGER:
                row[name] = _MAX_INTEGER if stored > 0 else -_MAX_INTEGER
                is_altered = True
        self.altered += is_altered
        return row


def _adapted_columns(table: sa.Table) -> list[tuple[str, bool, int | None]]:
    """Return the text and 32-bit columns: the name, whether it is text, and its limit in bytes."""
    indexed = {column.name for index in table.indexes for column in index.columns}
    columns: list[tuple[str, bool, int | None]] = []
    for column in table.c:
        if isinstance(column.type, sa.String):
            is_indexed = column.primary_key or column.name in indexed
            limit = column.type.length or (_MAX_INDEXED_BYTES if is_indexed else None)
            columns.append((column.name, True, limit))
        elif type(column.type) is sa.Integer:
            columns.append((column.name, False, None))
    return columns


def _storable(text: str, limit: int | None) -> str:
    """Replace NUL with its symbol, and shorten the text. A digest keeps long keys distinct."""
    encoded = text.replace("\0", "\N{SYMBOL FOR NULL}").encode()
    if limit is None or len(encoded) <= limit:
        return encoded.decode()
    digest = hashlib.sha256(encoded).hexdigest()[: min(_DIGEST_CHARS, limit)]
    return encoded[: limit - len(digest)].decode(errors="ignore") + digest
