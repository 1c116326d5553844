"""Relays calls from outside the overlay network through a container's stdin and stdout.

The CLI runs this module (`python3 -m funker.rpc.relay`) in a container on the functions' network,
attaches to it through the Docker API, and uses the wire protocol over that stream:

    in    CALL, CANCEL, MORE and PART (by id), PING (function), QUERY
    out   RESULT or ERROR for each CALL, after PARTs if the CALL allows a streamed result;
          MORE for uploads; PONG for each PING and REPLY for each QUERY, by number

Calls go through the router if the container has a key, and directly to a replica otherwise. PINGs
go to the function's replicas.

A message is a 32-bit count of frames, then each frame as a 64-bit length and its bytes, big-endian.
EOF on stdin cancels all open calls and stops the relay.
"""

from __future__ import annotations

import contextlib
import os
import queue
import struct
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Any

import zmq

from funker.client.caller_settings import max_body
from funker.client.transport.direct import Direct
from funker.client.transport.pool import open_transport
from funker.client.transport.stream_reader import StreamReader
from funker.client.transport.threaded import Routed
from funker.protocol.anchors.operator_token import operator_token
from funker.protocol.errors import (
    CallError,
    Cancelled,
    FunkerError,
    ProtocolError,
    RouterUnavailable,
)
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.messages import (
    Call,
    Cancel,
    Error,
    Message,
    More,
    Part,
    Ping,
    Pong,
    Query,
    Reply,
    Result,
    decode,
    encode,
)

#: Maximum number of frames per message. Valid messages have at most 3.
MAX_FRAMES = 8
#: Maximum frame size. A lower limit on bodies is enforced elsewhere.
MAX_FRAME_BYTES = 1 << 32
#: How much of an unrecognized stream is quoted in the error message.
MAX_QUOTED_BYTES = 2048
#: How long to wait for a replica's reply to a PING.
PROBE_TIMEOUT_S = 2.0

#: The chunks of an upload. None marks the end.
_UploadQueue = queue.SimpleQueue[bytes | Cancelled | None]

#: The prefix of each message on the stream: its number of frames.
_COUNT = struct.Struct(">I")
#: The prefix of each frame: its length in bytes.
_LENGTH = struct.Struct(">Q")


def pack(frames: list[bytes]) -> bytes:
    """Serialize one message's frames for the stream."""
    buffers = [_COUNT.pack(len(frames))]
    for frame in frames:
        buffers += [_LENGTH.pack(len(frame)), frame]
    return b"".join(buffers)


class Unpacker:
    """Incrementally splits a byte stream into messages."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[list[bytes]]:
        """Return the frames of each message that `data` completes. Raises `ProtocolError`."""
        self._buffer += data
        messages: list[list[bytes]] = []
        while (parsed := self._next()) is not None:
            frames, size = parsed
            messages.append(frames)
            del self._buffer[:size]
        return messages

    def _next(self) -> tuple[list[bytes], int] | None:
        data = self._buffer
        if len(data) < _COUNT.size:
            return None
        (count,) = _COUNT.unpack_from(data)
        if count > MAX_FRAMES:
            # Docker writes its own error to this stream if it can't start the relay.
            text = bytes(data[:MAX_QUOTED_BYTES]).decode(errors="backslashreplace").strip()
            raise ProtocolError(f"this isn't a relay's stream: {text}")
        frames = []
        offset = _COUNT.size
        for _ in range(count):
            if len(data) < offset + _LENGTH.size:
                return None
            (length,) = _LENGTH.unpack_from(data, offset)
            if length > MAX_FRAME_BYTES:
                raise ProtocolError(f"a frame of {length} bytes; this isn't a relay's stream")
            offset += _LENGTH.size
            if len(data) < offset + length:
                return None
            frames.append(bytes(data[offset : offset + length]))
            offset += length
        return frames, offset


class Relay:
    """Serves one stream, with a thread per call, ping or query."""

    def __init__(self, stdin: int, stdout: int) -> None:
        self._stdin = stdin
        self._stdout = stdout
        self._write_lock = threading.Lock()
        self._direct = Direct(max_body=max_body())
        # Opened lazily, so that an invalid key fails the call rather than the relay.
        self._transport: Routed | Direct | None = None
        self._open_lock = threading.Lock()
        self._cancels: dict[str, threading.Event] = {}
        # Streamed results by call id, and the end of the caller's flow control window for each.
        self._readers: dict[str, StreamReader] = {}
        self._window_ends: dict[str, int] = {}
        self._window_changed = threading.Condition()
        # Upload queues by call id.
        self._uploads: dict[str, _UploadQueue] = {}
        self._threads: set[threading.Thread] = set()

    def run(self) -> None:
        """Serve until EOF on stdin, then cancel all open calls.

        Raises `ProtocolError` for a malformed message, after cancelling all open calls.
        """
        unpacker = Unpacker()
        try:
            while data := os.read(self._stdin, 1 << 20):
                for frames in unpacker.feed(data):
                    self._on_message(decode(frames))
        finally:
            for id in list(self._cancels):
                self._cancel(id)
            for thread in list(self._threads):
                thread.join()
            self._direct.close()
            if self._transport is not None:
                self._transport.close()

    def _on_message(self, message: Message) -> None:
        match message:
            case Call(id=id) if id in self._cancels:
                pass  # ignore the duplicate, so that the call has a single outcome
            case Call():
                self._cancels[message.id] = threading.Event()
                if message.upload:
                    self._uploads[message.id] = queue.SimpleQueue()
                self._spawn(self._call, message)
            case Cancel(id=id):
                self._cancel(id)
            case Part(id=id, last=last):
                if (chunks := self._uploads.get(id)) is not None:  # otherwise the call has finished
                    chunks.put(None if last else message.body or b"")
            case More(id=id, room=window_end):
                with self._window_changed:
                    self._window_ends[id] = window_end
                    self._window_changed.notify_all()
            case Ping():
                self._spawn(self._probe, message)
            case Query():
                # A daemon thread, because the query may be a long poll.
                threading.Thread(target=self._query, args=[message], daemon=True).start()
            case _:
                raise ProtocolError(f"the relay doesn't accept {message.kind} messages")

    def _spawn(self, serve: Callable[[Any], None], message: Message) -> None:
        def work() -> None:
            try:
                serve(message)
            finally:
                self._threads.discard(threading.current_thread())

        thread = threading.Thread(target=work)
        self._threads.add(thread)
        thread.start()

    def _cancel(self, id: str) -> None:
        if (cancel := self._cancels.get(id)) is None:
            return
        cancel.set()
        if (chunks := self._uploads.get(id)) is not None:
            chunks.put(Cancelled("cancelled by the caller"))
        if (reader := self._readers.get(id)) is not None:
            reader.close()
        with self._window_changed:
            self._window_changed.notify_all()

    def _call(self, call: Call) -> None:
        outcome: Result | Error
        try:
            body = self._upload_chunks(call.id, self._uploads[call.id]) if call.upload else None
            transport = self._open()
            if isinstance(transport, Routed):  # the router removes it, so no replica sees it
                call = call.replace(credential=operator_token(os.environ))
            response = transport.begin(call, body=body, cancel=self._cancels[call.id])
            outcome = (
                self._forward_stream(response, call)
                if isinstance(response, StreamReader)
                else response
            )
        except CallError as error:
            outcome = Error(**{**error.fields(), "id": call.id})
        except FunkerError as error:  # this container is misconfigured
            outcome = _unavailable(call, error.message).replace(hint=error.hint, retry_safe=True)
        except (OSError, zmq.ZMQError) as error:  # too many open files, for example
            outcome = _unavailable(call, f"the relay failed during the call: {error}")
        del self._cancels[call.id]
        if (chunks := self._uploads.pop(call.id, None)) is not None:
            chunks.put(None)  # unblocks `_upload_chunks`
        self._write(outcome)

    def _upload_chunks(self, id: str, chunks: _UploadQueue) -> Iterator[bytes]:
        """Yield the chunks of an upload, extending the caller's window as they are consumed."""
        consumed = 0
        window_end = 0
        while True:
            if consumed + WINDOW_BYTES // 2 > window_end:
                window_end = consumed + WINDOW_BYTES
                self._write(More(id=id, room=window_end))
            data = chunks.get()
            if data is None:
                return
            if isinstance(data, Cancelled):
                raise data
            consumed += len(data)
            yield data

    def _forward_stream(self, reader: StreamReader, call: Call) -> Result | Error:
        id = call.id
        offset = 0
        head = reader.head

        def can_send() -> bool:
            return offset < self._window_ends[id] or cancel.is_set()

        cancel = self._cancels[id]
        self._window_ends.setdefault(id, call.stream)
        self._readers[id] = reader
        if cancel.is_set():
            reader.close()
        try:
            for data in reader:
                with self._window_changed:
                    self._window_changed.wait_for(can_send)
                self._write(head.replace(at=offset, body=data))
                offset = offset + len(data)
                head = Part(id=id)
        finally:
            del self._readers[id], self._window_ends[id]
        assert reader.result is not None
        return reader.result

    def _open(self) -> Routed | Direct:
        with self._open_lock:
            if self._transport is None:
                self._transport = open_transport(os.environ)
            return self._transport

    def _query(self, query: Query) -> None:
        try:
            transport = self._open()
            if not isinstance(transport, Routed):
                raise RouterUnavailable("no router is known: the relay has no key")
            reply = transport.send_query(query.replace(credential=operator_token(os.environ)))
        except (FunkerError, OSError, zmq.ZMQError) as error:
            reply = Reply(number=query.number, error=str(error))
        self._write(reply)

    def _probe(self, ping: Ping) -> None:
        try:
            pong = self._direct.probe(ping.function, timeout_s=PROBE_TIMEOUT_S)
        except (FunkerError, OSError, zmq.ZMQError) as error:  # reply, or the caller waits 30 s
            pong = Pong(number=0, function=ping.function, state="absent", message=str(error))
        self._write(pong.replace(number=ping.number))

    def _write(self, message: Message) -> None:
        view = memoryview(pack(encode(message)))
        # A broken pipe can be ignored: the peer has gone, so EOF on stdin follows.
        with self._write_lock, contextlib.suppress(BrokenPipeError):
            while view:
                view = view[os.write(self._stdout, view) :]


def _unavailable(call: Call, message: str) -> Error:
    return Error(id=call.id, code="router_unavailable", message=message, function=call.function)


if __name__ == "__main__":
    Relay(sys.stdin.fileno(), sys.stdout.fileno()).run()
