"""Stores large inputs and results apart from their jobs, whose rows are rewritten at each change.

Invariants:
- A body consists of chunks, which never change. A job's input or result is a single chunk.
- A body stays as long as a job refers to it, and at least until its `kept_until`.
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
_insert_reference = Prepared(body_references.insert())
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


def refer(database: Database, job: str, id: str) -> None:
    """Record that a job refers to a body of the same transaction."""
    database.execute(_insert_reference, job=job, body=id)


def refer_to_files(database: Database, job: str, body: bytes | None) -> None:
    """Keep the files in an input or a result as long as the job. Ignores those that are gone."""
    if not body or file_references.MARKER not in body:
        return
    with database.transaction() as connection:
        for handles in batched(file_references.handles_in(body), _BATCH_SIZE):  # noqa: B911
            found = sa.select(bodies.c.id).where(bodies.c.handle.in_(handles))
            ids = connection.scalars(found.with_for_update(read=True))
            if rows := [{"job": job, "body": id} for id in ids]:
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
