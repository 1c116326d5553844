"""Uploads and downloads files in chunks, of which a few are under way at a time."""

from __future__ import annotations

import contextlib
import hashlib
import os
import time
from collections import deque
from collections.abc import Callable
from contextvars import copy_context
from functools import partial
from typing import IO, TYPE_CHECKING, Any, cast

from funker.client.builtin_request import BuiltinRequest
from funker.client.caller_settings import max_body
from funker.client.transport import pool
from funker.protocol.errors import CallError, ProtocolError, QueueFull
from funker.protocol.file_references import CHUNK_BYTES, Reference
from funker.protocol.key_permissions import FILES
from funker.protocol.messages import Call, Error, Result
from funker.util.sized_reader import SizedReader

if TYPE_CHECKING:
    from concurrent.futures import Future

#: Makes a call, and returns its outcome.
Run = Callable[[Call], Result | Error]

#: The number of a transfer's chunks that are under way at a time.
WINDOW_CHUNKS = 4
#: Allowance for the fields of a request beside its chunk, in bytes.
FIELDS_BYTES = 4096
MAX_REQUEST_BYTES = CHUNK_BYTES + FIELDS_BYTES
#: How long a chunk waits for room in the router's queue, or for the job store.
RETRY_TIMEOUT_S = 60.0
RETRY_DELAY_S = 0.2
#: How long a failed upload tries to delete its chunks. They also expire by themselves.
ABORT_TIMEOUT_S = 5.0


def default_run() -> Run:
    """Return how this process reaches its controller. Raises `FunkerError`."""
    return partial(pool.ticketed(FILES, MAX_REQUEST_BYTES).run, routed=pool.transport().run)


def replaced_run() -> Run | None:
    """Return the stand-in of `funker.testing`, to which a file stays bound, or None."""
    return None


def upload(run: Run, source: IO[bytes], *, name: str, content_type: str, size: int) -> Reference:
    """Store the rest of a stream. `size` is 0 if it is unknown. Raises a `CallError`."""
    id = os.urandom(16).hex()
    chunk_bytes = max(min(CHUNK_BYTES, max_body() - FIELDS_BYTES), 1)
    digest = hashlib.sha256()
    pending: deque[Future[Any]] = deque()
    start = 0
    try:
        while True:
            data = _read_fully(source, chunk_bytes)
            digest.update(data)
            chunk = {"upload": id, "start": start, "size": size, "body": data}
            if len(data) < chunk_bytes:
                break
            pending.append(_start(run, BuiltinRequest(FILES, "write", **chunk)))
            if not start or len(pending) >= WINDOW_CHUNKS:  # the first chunk may be refused
                pending.popleft().result()
            start += len(data)
        while pending:
            pending.popleft().result()
        facts = {"digest": digest.hexdigest(), "name": name, "content_type": content_type}
        return cast("Reference", _send(run, BuiltinRequest(FILES, "finish", **chunk, **facts)))
    except BaseException:
        with contextlib.suppress(CallError, TimeoutError):
            for future in pending:  # a late chunk would begin the upload again
                future.exception(ABORT_TIMEOUT_S)
            if start:
                run(BuiltinRequest[Any](FILES, "abort", upload=id).call(deadline=ABORT_TIMEOUT_S))
        raise


def _read_fully(source: IO[Any], size: int) -> bytes:
    """Read `size` bytes, and fewer only at the end. A pipe or a socket may return less at once."""
    pieces = []
    while size and (piece := source.read(size)):
        if isinstance(piece, str):
            raise TypeError("a file must have bytes, not text: open it with 'rb'")
        pieces.append(piece)
        size -= len(piece)
    return b"".join(pieces)


class Download(SizedReader):
    """Reads a stored file on demand. Once it is read in sequence, it fetches the next chunks."""

    def __init__(self, run: Run, reference: Reference) -> None:
        super().__init__(reference["size"])
        self._run = run
        self._secret = reference["$file"]
        self._chunk = memoryview(b"")
        self._chunk_start = 0
        #: The chunks under way, by their start.
        self._ahead: dict[int, Future[Any]] = {}

    def read_at(self, position: int, length: int) -> memoryview:
        if not 0 <= position - self._chunk_start < len(self._chunk):
            self._fetch(position)
        return self._chunk[position - self._chunk_start :][:length]

    def _fetch(self, start: int) -> None:
        step = len(self._chunk)
        is_sequential = step and start == self._chunk_start + step
        starts = range(start, self._size, step)[:WINDOW_CHUNKS] if is_sequential else ()
        ahead = self._ahead
        self._ahead = {at: ahead.get(at) or _start(self._run, self._request(at)) for at in starts}
        future = self._ahead.pop(start, None)
        if not (data := future.result() if future else _send(self._run, self._request(start))):
            raise ProtocolError(f"the file is shorter than the {self._size} bytes of its reference")
        self._chunk = memoryview(data)
        self._chunk_start = start

    def _request(self, start: int) -> BuiltinRequest[bytes]:
        return BuiltinRequest(FILES, "read", file=self._secret, start=start)


def _start(run: Run, request: BuiltinRequest[Any]) -> Future[Any]:
    return pool.chunk_threads().submit(copy_context().run, _send, run, request)


def _send(run: Run, request: BuiltinRequest[Any]) -> Any:
    give_up_at = time.monotonic() + RETRY_TIMEOUT_S
    while True:
        try:
            return request.result(run(request.call(idempotent=True)))
        except QueueFull:
            if time.monotonic() > give_up_at:
                raise
        time.sleep(RETRY_DELAY_S)
