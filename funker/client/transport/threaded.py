"""The blocking transport through a router. One I/O thread serves the whole process."""

from __future__ import annotations

import collections
import contextlib
import os
import socket
import threading
import time
from collections.abc import Iterable

import zmq

from funker.client.transport.absent_router import waits_for_router
from funker.client.transport.base import BlockingTransport
from funker.client.transport.deadlines import Tick
from funker.client.transport.pending import PendingCalls
from funker.client.transport.router_session import (
    ROUTER_WAIT_S,
    AdmitBody,
    CancelRequested,
    Deliver,
    EndCall,
    EndQuery,
    Event,
    MessageReceived,
    RecallReservation,
    Reconnect,
    RouterSession,
    SendToRouter,
    Unsendable,
)
from funker.client.transport.stream_reader import INTERRUPT_POLL_INTERVAL_S
from funker.protocol.connection import Connection
from funker.protocol.debug_log import step_log
from funker.protocol.errors import FunkerError, PayloadTooLarge, RouterUnavailable
from funker.protocol.key_files import Keys
from funker.protocol.messages import MAX_BODY, Call, Error, Ping

#: How long to keep flushing messages (ACKs) when the connection is closed.
LINGER_MS = 1000


class SessionConnection:
    """Connects a `RouterSession` to its socket. Driven by an I/O thread or an event loop.

    The owner polls `connection` for at most `wait_s()` seconds, and passes the events to `on`.
    `max_body` is the maximum result size in bytes. Outcomes are delivered to `pending`.
    """

    def __init__(
        self,
        address: str,
        *,
        keys: Keys | None,
        max_body: int,
        wait_s: float,
        pending: PendingCalls,
    ) -> None:
        self.connection = Connection(address, name=b"C" + os.urandom(16), keys=keys)
        self._session = RouterSession(
            time.monotonic(), router=address, wait_s=wait_s, max_result_bytes=max_body
        )
        self._pending = pending
        self._log_step = step_log("funker")

    def wait_s(self) -> float:
        return self._session.wakeup() - time.monotonic()

    def read(self, sock: zmq.Socket[bytes]) -> list[Event]:
        """Return everything that arrived on one of the connection's sockets, as events for `on`."""
        if sock is self.connection.monitor:
            return [*self.connection.changes()]
        return [*map(MessageReceived, self.connection.messages())]

    def on(self, events: Iterable[Event]) -> None:
        """Handle events in order.

        Raises `zmq.ZMQError` or `FunkerError` if a new connection can't be created.
        """
        for event in events:
            if self._log_step is not None:
                self._log_step(event)
            for action in self._session.on(event, time.monotonic()):
                if self._log_step is not None:
                    self._log_step(action)
                match action:
                    case SendToRouter(message):
                        # The session resends messages that get lost.
                        try:
                            self.connection.send(message)
                        except PayloadTooLarge as error:
                            self.on([Unsendable(message, error.message)])
                    case Deliver(part):
                        self._pending.deliver(part)
                    case AdmitBody(id, window_end):
                        self._pending.admit(id, window_end)
                    case RecallReservation(id):
                        self._pending.recall_reservation(id)
                    case EndCall(key, outcome) | EndQuery(key, outcome):
                        self._pending.finish(key, outcome)
                    case Reconnect():
                        self.connection.redial()

    @property
    def routers(self) -> dict[str, int]:
        return self._session.routers

    def is_accepted(self, id: str) -> bool:
        return self._session.is_accepted(id)

    @property
    def is_attached(self) -> bool:
        return self._session.is_attached

    def close(self) -> None:
        """Flush and close. Waits for the flush only if there is a router."""
        if self._session.has_batched_acks:
            self.connection.send(self._session.take_batched_ack())
        self.connection.close(linger=LINGER_MS if self._session.is_attached else 0)


class Routed(BlockingTransport):
    """A blocking transport through a router. Thread-safe.

    `address` is "host:port" or a ZeroMQ endpoint. Raises `FunkerError` if it is invalid.
    """

    def __init__(self, address: str, *, keys: Keys | None, max_body: int = MAX_BODY) -> None:
        super().__init__()
        self._address = address
        # A `threading.Event` is a flush marker, which is set once the events before it are sent.
        self._inbox: collections.deque[Event | threading.Event] = collections.deque()
        self._is_closing = False
        self._session = SessionConnection(
            address, keys=keys, max_body=max_body, wait_s=ROUTER_WAIT_S, pending=self._pending
        )
        self._wake, self._waker = socket.socketpair()
        self._wake.setblocking(False)
        self._waker.setblocking(False)
        self._thread = threading.Thread(target=self._run, name="funker-router", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Flush and close. Open calls fail with `router_unavailable`."""
        self._is_closing = True
        self._wake_up()
        self._thread.join()
        self._wake.close()
        self._waker.close()

    def _waits_for_router(self, call: Call) -> bool:
        return waits_for_router(call, self._address)

    def _post(self, event: Event | Ping) -> None:
        assert not isinstance(event, Ping)  # only replicas are pinged
        self._inbox.append(event)
        if isinstance(event, CancelRequested) and threading.current_thread() is not self._thread:
            sent = threading.Event()
            self._inbox.append(sent)
            self._wake_up()
            sent.wait(INTERRUPT_POLL_INTERVAL_S)
        else:
            self._wake_up()

    def _wake_up(self) -> None:
        # If the socket is full, the thread wakes up anyway. If it is closed, the thread has exited.
        with contextlib.suppress(OSError):
            self._waker.send(b"x")

    # In the I/O thread

    def _run(self) -> None:
        reason = "the connection was closed"
        try:
            self._serve()
        except (OSError, zmq.ZMQError, FunkerError) as error:  # too many open files, for example
            reason = f"the connection to {self._address} failed: {error}"
        finally:
            self._pending.close(Error(**RouterUnavailable(reason).fields()))
            self._session.close()

    def _serve(self) -> None:
        session = self._session
        connection = self._session.connection
        poller = zmq.Poller()
        poller.register(self._wake, zmq.POLLIN)
        connection.watch(poller)
        while True:
            wait_s = session.wait_s()
            ready = dict(poller.poll(None if wait_s > 3600 else int(max(wait_s, 0) * 1000) + 1))
            events: list[Event] = []
            flush_markers: list[threading.Event] = []
            # Handle the router's events first, so that a new call sees the current connection
            # state.
            for sock in (connection.monitor, connection.dealer):
                if sock in ready:
                    events += session.read(sock)
            if self._wake.fileno() in ready:
                self._wake.recv(4096)
                while self._inbox:
                    if isinstance(event := self._inbox.popleft(), threading.Event):
                        flush_markers.append(event)
                    else:
                        events.append(event)
            session.on(events or [Tick()])
            for marker in flush_markers:
                marker.set()
            if self._is_closing and not self._inbox:
                return
