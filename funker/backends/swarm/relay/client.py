"""Sends calls into the overlay network from outside, over the stdin and stdout of a relay process.

The relay (`funker.rpc.relay`) runs in the anchor, the controller's process on each node, or else in
its own container on the functions' network. The wire protocol travels over an attached stream of
the Docker API, so no port is published, and calls work wherever the Docker API is reachable. The
relay exits when the stream closes.

When the stream closes, every pending call fails with a typed error. A call that was written to the
stream may have run, so its error is never marked as safe to retry.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from typing import Protocol

from funker.backends.errors import NoController
from funker.client.transport.base import BlockingTransport
from funker.client.transport.deadlines import time_budget_s
from funker.client.transport.router_session import (
    BodyRead,
    CancelRequested,
    Event,
    QuerySubmitted,
    ResultRead,
    Submitted,
)
from funker.protocol.errors import ProtocolError, RouterUnavailable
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
from funker.rpc.relay import Unpacker, pack

#: How long after a call's deadline to keep waiting for its outcome from the relay.
_OUTCOME_GRACE_S = 5.0
#: Timeout for the reply to a PING or QUERY. A busy engine can be slow to start the relay.
_REPLY_TIMEOUT_S = 30.0
#: How long the relay gets to cancel its calls and exit once its stdin is closed.
_SHUTDOWN_TIMEOUT_S = 3.0
#: How much of the end of the relay's stderr is included in errors.
_STDERR_TAIL_BYTES = 8 * 1024
#: The stream number of stdout in Docker's multiplexed stream format.
_STDOUT = 1


class RelayStream(Protocol):
    """The stdin, stdout and stderr of a relay."""

    def write(self, data: bytes) -> None: ...
    def blocks(self) -> Iterator[tuple[int, bytes]]: ...
    def end_input(self) -> None: ...
    def close(self) -> None: ...
    def remove(self) -> None: ...


class RelayClient(BlockingTransport):
    """A `Transport` and `Controller` through a relay. Thread-safe."""

    def __init__(self, stream: RelayStream) -> None:
        super().__init__()
        self._stream = stream
        self._write_lock = threading.Lock()
        # The function of each call that was written to the stream and has no outcome, by call ID.
        self._sent: dict[str | int, str] = {}
        self._stderr = b""
        self._reader = threading.Thread(target=self._read, name="funker-relay", daemon=True)
        self._reader.start()

    def ping(self, function: str) -> Pong:
        """Return the state of the function's replicas: idle, busy, boot, failed or absent."""
        number = next(self._numbers)
        outcome = self._outcome(number, Ping(number=number, function=function))
        if isinstance(outcome, Error):
            raise outcome.exception()
        assert isinstance(outcome, Pong)
        return outcome

    def send_query(self, query: Query) -> Reply:
        """Send a query to the router, and return its reply.

        Raises `NoController` if the relay can't reach a router, or `RouterUnavailable` if the relay
        itself is lost.
        """
        reply = super().send_query(query)
        if reply.error:
            hint = "`funker up` starts the controller."
            raise NoController(f"no router responds: {reply.error}", hint=hint)
        return reply

    def close(self) -> None:
        """Cancel pending calls and stop the relay. Idempotent."""
        if self._pending.closed is None:
            self._pending.closed = _unavailable_error("it was closed")
        self._stream.end_input()
        self._reader.join(_SHUTDOWN_TIMEOUT_S)
        if self._reader.is_alive():
            self._stream.remove()
        self._stream.close()
        self._reader.join(_SHUTDOWN_TIMEOUT_S)

    def _timeout_s(self, event: Event | Ping) -> float:
        match event:
            case Submitted(call) if call.deadline_ms is not None and (not call.upload or call.firm):
                return time_budget_s(call) + _OUTCOME_GRACE_S
            case QuerySubmitted(query):
                return _REPLY_TIMEOUT_S + query.wait_ms / 1000
            case Ping():
                return _REPLY_TIMEOUT_S
        return super()._timeout_s(event)

    def _post(self, event: Event | Ping) -> None:
        match event:
            case Submitted(call):
                self._send(call.id, call)
            case CancelRequested(id):
                self._send(id, Cancel(id=id))
            case BodyRead(id, data, last):
                self._send(id, Part(id=id, last=last, body=data))
            case ResultRead(id, window):
                self._send(id, More(id=id, room=window))
            case QuerySubmitted(query):
                self._send(query.number, query)
            case Ping(number=number):
                self._send(number, event)

    def _send(self, key: str | int, message: Message) -> None:
        data = pack(encode(message))
        with self._write_lock:
            if isinstance(message, Call):
                self._sent[message.id] = message.function  # the call may run from the first byte on
            try:
                self._stream.write(data)
            except OSError as error:
                self._pending.finish(key, self._lost_error(key, str(error)))

    def _read(self) -> None:
        unpacker = Unpacker()
        reason = "it has exited"
        try:
            for stream, data in self._stream.blocks():
                if stream == _STDOUT:
                    for frames in unpacker.feed(data):
                        self._handle_message(decode(frames))
                else:
                    self._stderr = (self._stderr + data)[-_STDERR_TAIL_BYTES:]
        except ProtocolError as error:
            reason = error.message
        except OSError as error:
            reason = f"its stream broke: {error}"
        if self._pending.closed is None:
            self._pending.closed = _unavailable_error(self._with_stderr(reason))
        for id in list(self._sent):
            self._pending.finish(id, self._lost_error(id, reason))
        self._pending.close(self._pending.closed)

    def _handle_message(self, message: Message) -> None:
        match message:
            case More(id=id, room=window):
                self._pending.admit(id, window)
            case Part():
                self._pending.deliver(message)
            case Result(id=id) | Error(id=str(id)):
                self._sent.pop(id, None)
                self._pending.finish(id, message)
            case Pong(number=number) | Reply(number=number):
                self._pending.finish(number, message)

    def _lost_error(self, key: str | int, reason: str) -> Error:
        if key not in self._sent:
            return _unavailable_error(self._with_stderr(reason))
        message = f"the relay was lost with the call ({self._with_stderr(reason)}): it may have run"
        return Error(id=str(key), code="replica_lost", message=message, function=self._sent[key])

    def _with_stderr(self, reason: str) -> str:
        stderr = self._stderr.decode(errors="replace").strip()
        return f"{reason}: {stderr}" if stderr else reason


def _unavailable_error(reason: str) -> Error:
    return Error(**RouterUnavailable(f"the relay is gone ({reason})", retry_safe=True).fields())
