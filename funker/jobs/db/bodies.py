"""Stores large inputs and results apart from jobs and steps, whose rows each change rewrites.

Invariants:
- A body consists of chunks, which never change. A job's input or result is a single chunk.
- A body stays as long as a job refers to it, and at least until its `kept_until`. A step's
  reference counts as its job's.
- Whoever adds a reference to an existing body, or deletes a body, has locked the body's row.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from itertools import batched
from typing import NamedTuple

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import bodies, body_references, chunks, raise_version_for_bodies, runners
from funker.protocol import file_references

#: Up to this size, rewriting a body with its job's row costs less than three further rows.
MAX_INLINE_BYTES = 8 * 1024
#: How much of a larger body also stays in its job's row, for previews and searches.
PREFIX_BYTES = 2000
#: Maximum number of handles in one query.
_BATCH_SIZE = 1000
#: Begins the name of each process's claim that can read these bodies.
CLAIM_PREFIX = "v4-"

IS_UNREFERENCED = ~sa.exists().where(body_references.c.body == bodies.c.id)

_insert_body = Prepared(bodies.insert())
_insert_chunk = Prepared(chunks.insert())
_select_data = Prepared(sa.select(chunks.c.data).where(chunks.c.body == sa.bindparam("id")))


class Placed(NamedTuple):
    """The two columns of a job's input or result."""

    inline: bytes | None
    id: str = ""


def place(database: Database, data: bytes | None) -> Placed:
    """Decide where a body belongs. If it gets an ID, `insert` must store it."""
    if data is None or len(data) <= MAX_INLINE_BYTES:
        return Placed(data)
    with database.transaction() as connection:
        # During a rolling update, a job service of release 0.4.0 may share the store.
        if connection.scalar(
            sa.select(sa.exists().where(~runners.c.name.startswith(CLAIM_PREFIX)))
        ):
            return Placed(data)
    return Placed(data[:PREFIX_BYTES], secrets.token_hex(16))


def insert(database: Database, id: str, data: bytes) -> None:
    with database.transaction() as connection:
        raise_version_for_bodies(connection)
    database.execute(_insert_body, id=id, size=len(data), kept_until=0.0)
    database.execute(_insert_chunk, body=id, start=0, data=data)


def refer(database: Database, job: str, id: str, data: bytes | None) -> None:
    """Keep an input or a result, if it has an ID, and the files in it as long as the job."""
    if id:
        _add_references(database, job, [id])
    if data and file_references.MARKER in data:
        for handles in batched(file_references.handles_in(data), _BATCH_SIZE):  # noqa: B911
            _add_references(database, job, lock(database, bodies.c.handle.in_(handles)))


def lock(database: Database, condition: sa.ColumnElement[bool]) -> list[str]:
    """Return the IDs of these bodies, which no other process can delete until the commit."""
    query = sa.select(bodies.c.id).where(condition).with_for_update(read=True)
    with database.transaction() as connection:
        return [*connection.scalars(query)]


def _add_references(database: Database, job: str, ids: Iterable[str]) -> None:
    if rows := [{"job": job, "body": id} for id in ids]:
        with database.transaction() as connection:
            connection.execute(database.insert(body_references).on_conflict_do_nothing(), rows)


def read(database: Database, id: str) -> bytes | None:
    """Return an input or a result, or None if another process has just deleted it."""
    return next((row.data for row in database.execute(_select_data, id=id)), None)


def release(database: Database, *conditions: sa.ColumnElement[bool]) -> None:
    """Delete these references, and the inputs and results that no job needs any more.

    Files can be large, so `funker.jobs.files.rows` deletes them later, in several transactions.
    """
    with database.transaction() as connection:
        delete = body_references.delete().where(*conditions).returning(body_references.c.body)
        _delete_unreferenced(connection, {*connection.scalars(delete)})


def _delete_unreferenced(connection: sa.Connection, ids: Iterable[str]) -> None:
    for id in sorted(ids):
        is_selected = (bodies.c.id == id, bodies.c.kept_until == 0)
        # A statement of its own, so that the next one sees what the lock's last holder has done.
        connection.execute(sa.select(bodies.c.id).where(*is_selected).with_for_update())
        if connection.execute(bodies.delete().where(*is_selected, IS_UNREFERENCED)).rowcount:
            connection.execute(chunks.delete().where(chunks.c.body == id))
