"""Serves `funker.files` and `funker.download`, which move a file one chunk at a time.

Each request may be repeated, so a transfer outlasts a restart of the job service or the router.
"""

from __future__ import annotations

import asyncio
import hmac
import time
from collections.abc import Mapping
from functools import partial
from hashlib import blake2b
from typing import Annotated

from pydantic import Field

from funker.jobs.files import rows
from funker.jobs.files.quota import Quota
from funker.jobs.queue.store import Store
from funker.jobs.queue.store_thread import StoreThread
from funker.protocol import attached, file_references
from funker.protocol.errors import FunkerError
from funker.protocol.messages import BYTES, Call
from funker.service.builtin_request import Body, Request, read_request
from funker.spec.parse.values import SpecError

#: Concurrency limit of each function. It bounds the chunks that a job's commit may wait for.
SLOTS = 16

Id = Annotated[str, Field(pattern="^[0-9a-f]{32}$")]
Offset = Annotated[int, Field(ge=0, lt=2**53)]


class NoSuchFile(FunkerError):
    """Raised if a file doesn't exist, or the caller may not read it. Both look the same."""

    exit_code = 2

    def __init__(self) -> None:
        super().__init__(
            "there is no such file, or it has expired",
            hint="A file is kept for a day, and as long as a job refers to it.",
        )


class Files:
    """The dependencies of the requests."""

    def __init__(self, store_thread: StoreThread, quota: Quota) -> None:
        self.store_thread = store_thread
        self.quota = quota

    async def handle(self, requests: Mapping[str, type[FilesRequest]], call: Call) -> object:
        request_class, fields = read_request(call, requests)
        if request_class is Download and call.http is not None:
            raise NoSuchFile
        return await request_class(**fields).handle(self, call.caller)

    async def read(self, handle: str, start: int) -> rows.Chunk:
        chunk = await asyncio.to_thread(rows.read, self.store_thread.store, handle, start)
        if chunk is None:
            raise NoSuchFile
        return chunk

    async def discard(self, id: str) -> None:
        await self.store_thread.run(partial(rows.abort, id=id))
        await _delete(self.store_thread, id, time.time())
        self.quota.invalidate()


async def delete_expired(store_thread: StoreThread, now: float) -> None:
    """Delete the files, uploads and other bodies that nothing keeps. Raises store errors."""
    for id in await asyncio.to_thread(rows.expired, store_thread.store, now):
        await _delete(store_thread, id, now)


async def _delete(store_thread: StoreThread, id: str, now: float) -> None:
    while await store_thread.run(partial(rows.delete_some, id=id, now=now)):
        pass


class FilesRequest(Request):
    async def handle(self, files: Files, caller: str) -> object:
        raise NotImplementedError


class _UploadRequest(FilesRequest):
    #: A random ID, which the client chooses.
    upload: Id

    def body_id(self, caller: str) -> str:
        """Return the ID of the upload's body. No key can reach another one's, or a job's."""
        return blake2b(f"{self.upload} {caller}".encode(), digest_size=16).hexdigest()


class Write(_UploadRequest):
    """Store the chunk at `start`. `size` is that of the whole file, or 0 if it isn't known yet."""

    do = "write"
    start: Offset
    size: Offset = 0
    body: Body

    async def handle(self, files: Files, caller: str) -> object:
        await files.quota.refresh()
        await files.store_thread.run(partial(self._write, files.quota, caller))
        return {}

    def _write(self, quota: Quota, caller: str, store: Store) -> None:
        if len(self.body) > file_references.CHUNK_BYTES:
            raise SpecError("body", f"a chunk may have {file_references.CHUNK_BYTES} bytes")
        size = max(self.size, self.start + len(self.body))
        growth = rows.write(store, self.body_id(caller), self.start, self.body, size, time.time())
        quota.admit(size, growth)  # its error rolls the transaction back


class Finish(Write):
    """Store the last chunk, which may be empty, and return the file's reference."""

    do = "finish"
    #: The SHA-256 of the whole file. It only tells a key's own files apart, so it isn't verified.
    digest: str = Field(pattern="^[0-9a-f]{64}$")
    name: str = Field(default="", pattern=r"^[^\x00-\x1f]{0,255}$")
    content_type: str = Field(default=BYTES, pattern="^[ -~]{1,255}$")

    async def handle(self, files: Files, caller: str) -> object:
        id = self.body_id(caller)
        size = self.start + len(self.body)

        def finish(store: Store) -> tuple[rows.Chunk, bool]:
            self._write(files.quota, caller, store)
            others = (caller, self.name, self.content_type)
            secret = file_references.secret_of(rows.salt(store), (self.digest, size), others)
            file = rows.Chunk(b"", secret, self.name, self.content_type, size)
            return file, rows.finish(store, id, file, time.time())

        await files.quota.refresh()
        file, is_new = await files.store_thread.run(finish)
        if not is_new:
            await files.discard(id)
        return {"$file": file.secret, **_facts(file)}


class Abort(_UploadRequest):
    """Delete an unfinished upload."""

    do = "abort"

    async def handle(self, files: Files, caller: str) -> object:
        await files.discard(self.body_id(caller))
        return {}


class Read(FilesRequest):
    """Return the bytes from `start` to the end of their chunk. `file` is the file's secret."""

    do = "read"
    file: Id
    start: Offset = 0

    async def handle(self, files: Files, caller: str) -> object:  # noqa: ARG002
        return (await files.read(file_references.handle_of(self.file), self.start)).data


class Download(FilesRequest):
    """Like `Read`, with the fields of a signed URL. The result has the file's facts, too.

    Only the gateway sends this. It begins at 0, so a download that has begun in time can end.
    """

    do = "download"
    file: Id
    expires: Offset
    signature: Id
    start: Offset = 0

    async def handle(self, files: Files, caller: str) -> object:  # noqa: ARG002
        chunk = await files.read(self.file, self.start)
        expected = file_references.signature(chunk.secret, self.expires)
        is_late = not self.start and time.time() > self.expires
        if is_late or not hmac.compare_digest(self.signature, expected):
            raise NoSuchFile
        return attached.result(_facts(chunk), chunk.data)


def _facts(file: rows.Chunk) -> dict[str, object]:
    return {"name": file.name, "content_type": file.content_type, "size": file.size}


FILES_REQUESTS: Mapping[str, type[FilesRequest]] = {
    request.do: request for request in (Write, Finish, Abort, Read)
}
DOWNLOAD_REQUESTS: Mapping[str, type[FilesRequest]] = {Download.do: Download}
