"""The queries for files, which are bodies (`funker.jobs.db.bodies`) with a name and a secret.

Invariants:
- An upload has no handle, so nobody can read it or refer to it. It gets one once it is complete.
- A body that is being deleted has no handle either, and accepts no chunk.
- A key that stores the same file again gets the same secret, so a workflow's replay has the same
  arguments. Without the store's salt, nobody can derive a secret from a file's content.
- No transaction reads, writes or deletes more than a few chunks.
"""

from __future__ import annotations

import secrets
from typing import NamedTuple

import sqlalchemy as sa

from funker.jobs.db.bodies import IS_UNREFERENCED
from funker.jobs.db.database import Database
from funker.jobs.db.schema import bodies, chunks, notes, raise_version_for_bodies
from funker.protocol.errors import FunkerError
from funker.protocol.file_references import handle_of

#: A file is kept at least this long after its upload.
FILE_TTL_S = 86_400.0
#: An upload is deleted if it gets no chunk for this long.
UPLOAD_TTL_S = 600.0
#: Maximum number of chunks to delete in one transaction.
_DELETE_BATCH_SIZE = 8
#: The `kept_until` of a body that is being deleted.
_DELETING = -1.0
_SALT_NOTE = "files:salt"

_c = bodies.c


class UploadFailed(FunkerError):
    """Raised for an upload that can't continue."""

    exit_code = 2


class Chunk(NamedTuple):
    """Some bytes of a file, with the facts about the whole file."""

    data: bytes
    secret: str
    name: str
    content_type: str
    size: int


def write(database: Database, id: str, start: int, data: bytes, size: int, now: float) -> int:
    """Add a chunk to an upload of `size` bytes or more, and return how much its size has grown.

    A repeated chunk changes nothing. Raises `UploadFailed`.
    """
    with database.transaction() as connection:
        new = database.insert(bodies).values(id=id, size=0, kept_until=now)
        connection.execute(new.on_conflict_do_nothing())
        upload = connection.execute(bodies.select().where(_c.id == id).with_for_update()).one()
        if upload.kept_until == _DELETING:
            raise UploadFailed("the upload was aborted, or has expired", hint="Repeat it.")
        if upload.handle:
            return 0
        received = upload.received
        chunk = database.insert(chunks).values(body=id, start=start, data=data)
        if data and connection.scalar(chunk.on_conflict_do_nothing().returning(chunks.c.body)):
            received += len(data)
        size = max(size, upload.size, received)
        values = {"size": size, "received": received, "kept_until": now + UPLOAD_TTL_S}
        connection.execute(bodies.update().where(_c.id == id).values(values))
        return int(size - upload.size)


def salt(database: Database) -> str:
    """Return the store's salt for the secrets of files."""
    with database.transaction() as connection:
        new = database.insert(notes).values(name=_SALT_NOTE, value=secrets.token_hex(16))
        connection.execute(new.on_conflict_do_nothing())
        return str(connection.scalar(sa.select(notes.c.value).where(notes.c.name == _SALT_NOTE)))


def finish(database: Database, id: str, file: Chunk, now: float) -> bool:
    """Turn an upload into a file. Returns False if that file exists, and the upload is needless.

    Raises `UploadFailed`.
    """
    handle = handle_of(file.secret)
    with database.transaction() as connection:
        keep = bodies.update().values(kept_until=now + FILE_TTL_S).returning(_c.id)
        if existing := connection.scalars(keep.where(_c.handle == handle)).all():
            return id in existing
        raise_version_for_bodies(connection)  # earlier releases would keep no reference to it
        is_complete = (_c.id == id, _c.handle.is_(None), _c.received == file.size)
        names = {"name": file.name, "content_type": file.content_type}
        complete = keep.where(*is_complete).values(handle=handle, secret=file.secret, **names)
        if not connection.scalar(complete.values(size=file.size)):
            raise UploadFailed(f"the upload doesn't have all of its {file.size} bytes")
        return True


def read(database: Database, handle: str, start: int) -> Chunk | None:
    """Return the bytes from `start` to the end of their chunk, or None if there is no such file."""
    with database.reading() as connection:
        file = connection.execute(bodies.select().where(_c.handle == handle).limit(1)).first()
        if file is None:
            return None
        query = sa.select(chunks.c.start, chunks.c.data).where(
            chunks.c.body == file.id, chunks.c.start <= start
        )
        chunk = connection.execute(query.order_by(chunks.c.start.desc()).limit(1)).first()
    data = chunk.data[start - chunk.start :] if chunk else b""
    if not data and start < file.size:  # it is being deleted
        return None
    return Chunk(data, file.secret, file.name, file.content_type, file.size)


def total_size(database: Database) -> int:
    """Return the size of all files and uploads."""
    with database.reading() as connection:
        return int(connection.scalar(sa.select(sa.func.sum(_c.size)).where(_c.kept_until > 0)) or 0)


def expired(database: Database, now: float) -> list[str]:
    """Return the bodies that nothing keeps any more."""
    with database.reading() as connection:
        return [*connection.scalars(sa.select(_c.id).where(_c.kept_until < now, IS_UNREFERENCED))]


def abort(database: Database, id: str) -> None:
    """Let an upload expire at once, unless it is complete."""
    with database.transaction() as connection:
        is_upload = (_c.id == id, _c.handle.is_(None))
        connection.execute(bodies.update().where(*is_upload).values(kept_until=_DELETING))


def delete_some(database: Database, id: str, now: float) -> bool:
    """Delete some chunks of a body if it is `expired`. Returns whether more remain to delete."""
    with database.transaction() as connection:
        # A statement of its own, so that the next one sees what the lock's last holder has done.
        connection.execute(sa.select(_c.id).where(_c.id == id).with_for_update())
        withdraw = bodies.update().where(_c.id == id, _c.kept_until < now, IS_UNREFERENCED)
        if not connection.execute(withdraw.values(handle=None, kept_until=_DELETING)).rowcount:
            return False
        some = sa.select(chunks.c.start).where(chunks.c.body == id).limit(_DELETE_BATCH_SIZE)
        delete = chunks.delete().where(chunks.c.body == id, chunks.c.start.in_(some))
        if connection.execute(delete).rowcount == _DELETE_BATCH_SIZE:
            return True
        connection.execute(bodies.delete().where(_c.id == id))
        return False
