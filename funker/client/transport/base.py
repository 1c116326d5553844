"""The transport interface, and the base class of transports that block the calling thread."""

from __future__ import annotations

import itertools
import json
import math
import threading
import time
from collections.abc import Iterable, Iterator
from typing import Any, Protocol

from funker.client.call_encoding import request, result_of
from funker.client.transport.pending import PendingCalls
from funker.client.transport.router_session import (
    BodyRead,
    CancelRequested,
    Event,
    QuerySubmitted,
    Submitted,
)
from funker.client.transport.stream_reader import INTERRUPT_POLL_INTERVAL_S, Outcome, StreamReader
from funker.client.transport.upload import BodyPump
from funker.protocol.errors import ProtocolError, RouterUnavailable
from funker.protocol.messages import (
    JSON,
    Call,
    Error,
    Ping,
    Query,
    Reply,
    Result,
)

#: Default duration of a long poll for changes at the router.
LONG_POLL_S = 5.0
#: Interval at which a waiting thread checks its `cancel` event.
CANCEL_POLL_INTERVAL_S = 0.05
#: How long to wait for a call's outcome after cancelling it.
CANCEL_TIMEOUT_S = 5.0


class Transport(Protocol):
    """Carries calls to functions. Thread-safe."""

    def run(self, call: Call, *, cancel: threading.Event | None = None) -> Result | Error:
        """Make a call and wait for its outcome. Setting `cancel` or Ctrl-C cancels the call."""
        outcome = self.begin(call, cancel=cancel)
        assert isinstance(outcome, Result | Error)  # the call didn't request streaming
        return outcome

    def begin(
        self,
        call: Call,
        *,
        body: Iterable[bytes] | None = None,
        cancel: threading.Event | None = None,
    ) -> Result | Error | StreamReader:
        """Make a call and wait for its outcome, or for the first chunk of a streamed result.

        `body` supplies the body of a call with `upload`. Exceptions from `body` propagate.
        """
        raise NotImplementedError


class RouterQueries:
    """Queries to a router. Subclasses implement `send_query`."""

    def send_query(self, query: Query) -> Reply:
        """Send a query and return the router's reply. Raises a `FunkerError` if none arrives."""
        raise NotImplementedError

    def query(self, what: str, *, function: str = "", id: str = "", limit: int = 0) -> Any:
        """Return the router's `status`, the last `calls`, or one `call`, as a JSON value.

        Raises like `send_query`, and `RouterUnavailable` if the router replies with an error.
        """
        query = Query(number=0, what=what, function=function, id=id, limit=limit)
        return json_value(self.send_query(query))

    def watch(
        self, what: str, *, function: str = "", limit: int = 0, wait_s: float = LONG_POLL_S
    ) -> Iterator[Any]:
        """Long-poll the router forever, yielding the current value and then each change.

        `what` is `status` (changes with the replicas) or `calls` (changes when calls finish).
        Without a change, the same value is yielded again after `wait_s`. Raises like `query`.
        """
        query = Query(
            number=0, what=what, function=function, limit=limit, wait_ms=round(wait_s * 1000)
        )
        while True:
            reply = self.send_query(query)
            query = query.replace(seen=reply.version)
            yield json_value(reply)


class BlockingTransport(RouterQueries, Transport):
    """Blocks each calling thread while another thread does the connection's I/O.

    Subclasses implement `_post` to take events, and deliver what they receive to `_pending`.
    """

    def __init__(self) -> None:
        self._pending = PendingCalls(self._post)
        self._numbers = itertools.count(1)

    def begin(
        self,
        call: Call,
        *,
        body: Iterable[bytes] | None = None,
        cancel: threading.Event | None = None,
    ) -> Result | Error | StreamReader:
        id = call.id
        pump = None
        if body is not None:
            pump = BodyPump(
                body,
                send=lambda data, last: self._post(BodyRead(id, data, last)),
                abort=lambda: self._post(CancelRequested(id)),
            )
        try:
            outcome = self._outcome(id, Submitted(call, self._waits_for_router(call)), pump, cancel)
        except KeyboardInterrupt:
            self._post(CancelRequested(id))
            raise
        if pump is not None and pump.error is not None:
            raise pump.error
        assert isinstance(outcome, Result | Error | StreamReader)
        if isinstance(outcome, Error) and not outcome.id:  # a connection error has no call ID
            return outcome.replace(id=id, function=call.function)
        return outcome

    def send_query(self, query: Query) -> Reply:
        """Send a query and return the router's reply, which has the query's original number.

        Raises `RouterUnavailable` within seconds if there is no router, and `Unauthorized` if the
        router rejects this process.
        """
        number = next(self._numbers)
        outcome = self._outcome(number, QuerySubmitted(query.replace(number=number)))
        if isinstance(outcome, Error):
            raise outcome.exception()
        assert isinstance(outcome, Reply)
        return outcome.replace(number=query.number)

    def _post(self, event: Event | Ping) -> None:
        """Pass an event to the connection.

        A cancellation must have been sent when this returns, because the process may exit next.
        """
        raise NotImplementedError

    def _waits_for_router(self, call: Call) -> bool:  # noqa: ARG002
        """Whether this call waits for a router until its deadline."""
        return False

    def _timeout_s(self, event: Event | Ping) -> float:  # noqa: ARG002
        """Return how many seconds to wait for the outcome of this call or query."""
        return math.inf

    def _outcome(
        self,
        key: str | int,
        event: Event | Ping,
        pump: BodyPump | None = None,
        cancel: threading.Event | None = None,
    ) -> Outcome | StreamReader:
        waiter = _ThreadWaiter()
        if (close_error := self._pending.register(key, waiter, pump)) is not None:
            return close_error
        deadline = time.monotonic() + self._timeout_s(event)
        timeout_code = "deadline_exceeded" if isinstance(key, str) else "router_unavailable"
        try:
            self._post(event)
            while not waiter.done.acquire(
                timeout=INTERRUPT_POLL_INTERVAL_S if cancel is None else CANCEL_POLL_INTERVAL_S
            ):
                if cancel is not None and cancel.is_set():
                    cancel = None
                    assert isinstance(key, str)
                    self._post(CancelRequested(key))
                    deadline = time.monotonic() + CANCEL_TIMEOUT_S
                    timeout_code = "cancelled"
                if time.monotonic() >= deadline:
                    return Error(code=timeout_code, message="timed out waiting for a response")
        finally:
            self._pending.unregister(key)
        return waiter.outcome


class _ThreadWaiter:
    """Wakes one thread. Uses a bare lock, because an `Event` is twice as slow."""

    __slots__ = ("done", "outcome")

    outcome: Outcome | StreamReader

    def __init__(self) -> None:
        self.done = threading.Lock()
        self.done.acquire()

    def put(self, outcome: Outcome | StreamReader) -> None:
        self.outcome = outcome
        self.done.release()


def json_value(reply: Reply) -> Any:
    """Decode the JSON body of a router's reply.

    Raises `RouterUnavailable` if the reply is an error, and `ProtocolError` if it isn't JSON.
    """
    if reply.error:
        raise RouterUnavailable(reply.error)
    try:
        return json.loads(reply.body or b"")
    except (ValueError, RecursionError) as error:
        raise ProtocolError(f"the router's reply isn't JSON: {error}") from None


def invoke(
    transport: Transport,
    name: str,
    body: bytes,
    content_type: str = JSON,
    *,
    timeout: float | None = None,
    deadline: float | None = None,
    idempotent: bool = False,
    cancel: threading.Event | None = None,
) -> Result:
    """Call a function with a raw body, and return its `Result`. Raises a `CallError`.

    `timeout` and `deadline` are in seconds, as in `funker.function`.
    """
    call = request(
        name, body, content_type, timeout=timeout, deadline=deadline, idempotent=idempotent
    )
    return result_of(transport.run(call, cancel=cancel))
