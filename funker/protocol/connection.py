"""The connection of a caller, a replica or the reconciler to a router.

ZeroMQ connects and reconnects silently. A socket monitor reports each `ConnectionChange`, which
shows whether messages can be delivered, whether the router rejects the key, and when to back off.
"""

from __future__ import annotations

import contextlib
import struct
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Protocol

import zmq

from funker.protocol.errors import FunkerError, ProtocolError
from funker.protocol.heartbeat import (
    Connected,
    ConnectionChange,
    Disconnected,
    HandshakeAborted,
    Refused,
)
from funker.protocol.key_files import ROUTER_NAME, Keys, enable_curve
from funker.protocol.messages import Message, decode, encode

#: How far a message may exceed the body limit. Leaves space for the header, and lets slightly
#: oversized bodies fail with an error instead of a closed connection.
MESSAGE_OVERHEAD_BYTES = 1024 * 1024
#: TCP keepalive idle time, and interval between probes.
KEEPALIVE_INTERVAL_S = 5
#: A connection is closed if the peer's kernel acknowledges nothing for this long.
DEAD_PEER_TIMEOUT_S = 30
#: Initial delay before reconnecting after a failed connection.
RECONNECT_INTERVAL_MS = 10
#: Upper bound of the exponential reconnect backoff.
RECONNECT_MAX_MS = 250
#: Consecutive aborted handshakes after which the client backs off. ZeroMQ itself retries at once,
#: so a thousand replicas with outdated keys would overload the router.
MAX_ABORTED_HANDSHAKES = 20
#: Reconnect delay after `MAX_ABORTED_HANDSHAKES` aborted handshakes.
ABORTED_HANDSHAKE_BACKOFF_MS = 1000
#: Each rejection of the key adds this much to the retry delay. Rejections can be transient: the
#: router receives a new function's key shortly after the function starts, and an old router may
#: still respond while its successor starts.
KEY_REJECTED_BACKOFF_STEP_S = 0.1
#: Upper bound of the retry delay after the key was rejected.
KEY_REJECTED_BACKOFF_MAX_S = 1.0
#: TCP connect timeout. The address of a dead container never responds, and ZeroMQ resolves the name
#: again only on the next attempt.
CONNECT_TIMEOUT_MS = 1000
#: With several routers, how long to keep trying the selected one before selecting again.
ROUTER_RESELECT_DELAY_S = 0.3

#: Handshake failures after which ZeroMQ doesn't reconnect, each with its explanation for users.
REFUSAL_REASONS: dict[int, str] = {
    zmq.EVENT_HANDSHAKE_FAILED_AUTH: "it doesn't know the key",
    zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL: "one side has keys and the other has none",
}
HANDSHAKE_ABORTED_REASON = "it breaks off the handshake, probably because it has another key"
#: The events that the monitor reports.
MONITORED_EVENTS = (
    zmq.EVENT_HANDSHAKE_SUCCEEDED
    | zmq.EVENT_HANDSHAKE_FAILED_AUTH
    | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
    | zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL
    | zmq.EVENT_DISCONNECTED
)

_EVENT = struct.Struct("=H")  # the event number; the value that follows is unused
# Plain ints, because combining pyzmq's enum flags for every frame is slow.
_NOBLOCK = int(zmq.NOBLOCK)
_MORE = int(zmq.NOBLOCK | zmq.SNDMORE)
_POLLIN = int(zmq.POLLIN)


class Watcher(Protocol):
    """Polls sockets for messages: a `zmq.Poller`, or an adapter for an event loop."""

    def register(self, socket: zmq.Socket[bytes], flags: int, /) -> None: ...
    def unregister(self, socket: zmq.Socket[bytes], /) -> None: ...


class Connection:
    """A DEALER socket that stays connected to a router, and its monitor.

    Each connection has its own ZeroMQ context, because a stalled DNS lookup blocks every connection
    of a context.
    """

    #: Frames of at least this size are sent zero-copy, which costs a thread and some fixed
    #: overhead.
    zero_copy_threshold = sys.maxsize

    def __init__(
        self,
        address: str,
        *,
        name: bytes,
        keys: Keys | None,
        reconnect_max_ms: int = RECONNECT_MAX_MS,
        immediate: bool = False,
    ) -> None:
        """Connect to `address`, which is "host:port" or a ZeroMQ endpoint.

        `name` is the routing id, which identifies the client across reconnects. With `immediate`,
        messages aren't queued while the connection is down.

        The socket has no limit on incoming messages, because ZeroMQ never reconnects after a
        message exceeds it. The router enforces a limit, and readers check sizes.

        Raises `FunkerError` for an invalid address, and `zmq.ZMQError` if out of file descriptors.
        """
        self.address = address
        self._name = name
        self._keys = keys
        self._reconnect_max_ms = reconnect_max_ms
        # Replaces ZeroMQ's IMMEDIATE option, which drops unread messages on disconnect and crashes
        # the process if a message is being read at that moment.
        self._immediate = immediate
        self._is_up = False
        # Whether the endpoint was selected among several routers, the addresses seen so far, and
        # when the current connection attempt began.
        self._is_selected = False
        self._routers: list[str] = []
        self._dialled_at = 0.0
        self._watcher: Watcher | None = None
        #: Number of consecutive aborted handshakes.
        self.aborted_handshakes = 0
        #: Number of consecutive rejections of the key.
        self.refusals = 0
        #: When to call `redial` after a rejection. `RouterSession` uses its own schedule instead.
        self.dial_at = float("inf")
        #: Why the router rejects this client. Empty if no rejection is known.
        self.refusal = ""
        self._context = new_context()
        try:
            self._dial()
        except BaseException:
            self._context.term()
            raise

    def watch(self, watcher: Watcher) -> None:
        """Register `dealer` and `monitor` with `watcher`, now and whenever they are replaced."""
        self._watcher = watcher
        for sock in (self.dealer, self.monitor):
            watcher.register(sock, zmq.POLLIN)

    def changes(self) -> list[ConnectionChange]:
        """Return the changes since the last call."""
        changes: list[ConnectionChange] = []
        for event in read_monitor_events(self.monitor):
            if event == zmq.EVENT_CONNECT_RETRIED:
                # ZeroMQ would retry this router forever, but another one may have taken over.
                if time.monotonic() >= self._dialled_at + ROUTER_RESELECT_DELAY_S:
                    self.redial()
                    break
                continue
            self._is_up = event == zmq.EVENT_HANDSHAKE_SUCCEEDED
            if event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
                self.aborted_handshakes = 0
                self.refusals = 0
                self.refusal = ""
                changes.append(Connected())
            elif event == zmq.EVENT_DISCONNECTED:
                changes.append(Disconnected())
            elif event in REFUSAL_REASONS:
                self.refusal = REFUSAL_REASONS[event]
                self.refusals += 1
                self.dial_at = time.monotonic() + min(
                    self.refusals * KEY_REJECTED_BACKOFF_STEP_S, KEY_REJECTED_BACKOFF_MAX_S
                )
                changes.append(Refused(self.refusal))
            else:
                self.aborted_handshakes += 1
                changes.append(HandshakeAborted())
                if self.aborted_handshakes == MAX_ABORTED_HANDSHAKES:
                    self.refusal = HANDSHAKE_ABORTED_REASON
                    self.redial()
        return changes

    def messages(self) -> Iterator[Message]:
        return incoming(self.dealer)

    def is_readable(self) -> bool:
        """Return whether messages are waiting.

        Event loops must check this after each `send`: ZeroMQ's file descriptor is edge-triggered,
        and sending can consume the notification.
        """
        return bool(int(self.dealer.getsockopt(zmq.EVENTS)) & _POLLIN)

    def send(self, message: Message, *, channel: bytes = b"") -> bool:
        """Send a message, or queue it for the next connection. Return False if it was dropped.

        `channel` is a frame from `funker.protocol.channels`.
        """
        if self._immediate and not self._is_up:
            return False
        frames = [channel, *encode(message)] if channel else encode(message)
        try:
            send(self.dealer, frames, zero_copy_threshold=self.zero_copy_threshold)
        except zmq.Again:  # ZeroMQ doesn't queue messages for a router that rejected the key
            return False
        return True

    def redial(self) -> None:
        """Drop the connection and its unsent messages, resolve the address again, and reconnect.

        Raises `zmq.ZMQError` if out of file descriptors.
        """
        self._close_sockets(linger=0)
        self._dial()
        if self._watcher is not None:
            self.watch(self._watcher)

    def close(self, *, linger: int) -> None:
        if not self.dealer.closed:  # closed if connecting failed
            self._close_sockets(linger=linger)
        self._context.term()

    def _dial(self) -> None:
        self._is_up = False
        self.dial_at = float("inf")
        endpoint = self._endpoint()
        self._dialled_at = time.monotonic()
        backing_off = self.aborted_handshakes >= MAX_ABORTED_HANDSHAKES
        self.dealer = dealer = self._context.socket(zmq.DEALER)
        try:
            dealer.setsockopt(zmq.ROUTING_ID, self._name)
            dealer.setsockopt(zmq.SNDHWM, 0)
            dealer.setsockopt(
                zmq.RECONNECT_IVL,
                ABORTED_HANDSHAKE_BACKOFF_MS if backing_off else RECONNECT_INTERVAL_MS,
            )
            dealer.setsockopt(
                zmq.RECONNECT_IVL_MAX,
                ABORTED_HANDSHAKE_BACKOFF_MS if backing_off else self._reconnect_max_ms,
            )
            dealer.setsockopt(zmq.CONNECT_TIMEOUT, CONNECT_TIMEOUT_MS)
            enable_curve(dealer, self._keys)
            watched = MONITORED_EVENTS | (zmq.EVENT_CONNECT_RETRIED if self._is_selected else 0)
            self.monitor = dealer.get_monitor_socket(watched)
        except BaseException:  # out of file descriptors, for example
            dealer.close(linger=0)
            raise
        try:
            dealer.connect(endpoint)
        except zmq.ZMQError as error:
            close_sockets(dealer, self.monitor, linger=0)
            raise FunkerError(
                f"{self.address} isn't the address of a router: {error}",
                hint="Write HOST:PORT, or an endpoint such as ipc:///run/funker/router.",
            ) from None

    def _endpoint(self) -> str:
        if "://" in self.address:
            return self.address
        host, _, port = self.address.rpartition(":")
        router = ""
        if host == ROUTER_NAME and port.isdecimal():  # only this name may have several routers
            from funker.protocol.router_discovery import select_router

            router = select_router(host, int(port), self._routers)
        self._is_selected = bool(router)
        return f"tcp://{router or host}:{port}"

    def _close_sockets(self, *, linger: int) -> None:
        if self._watcher is not None:
            for sock in (self.dealer, self.monitor):
                self._watcher.unregister(sock)
        close_sockets(self.dealer, self.monitor, linger=linger)


# Helpers for all of the protocol's ZeroMQ sockets


def new_context() -> zmq.Context[zmq.Socket[bytes]]:
    """Return a context whose sockets detect dead peers, and can't abort the process.

    libzmq stops reading a connection if its receive queue is full, if ROUTER_HANDOVER has replaced
    it, or while its socket is closing. It then fails an assertion if that connection breaks and a
    ZMTP heartbeat is due in either direction, or if it reconnects with a full queue. So no socket
    may limit its receive queue or send ZMTP heartbeats. TCP keepalive replaces these.
    """
    context = zmq.Context()
    context.setsockopt(zmq.RCVHWM, 0)
    context.setsockopt(zmq.TCP_KEEPALIVE, 1)
    context.setsockopt(zmq.TCP_KEEPALIVE_IDLE, KEEPALIVE_INTERVAL_S)
    context.setsockopt(zmq.TCP_KEEPALIVE_INTVL, KEEPALIVE_INTERVAL_S)
    context.setsockopt(zmq.TCP_KEEPALIVE_CNT, DEAD_PEER_TIMEOUT_S // KEEPALIVE_INTERVAL_S - 1)
    # Keepalive pauses while data is unacknowledged. On Linux, this is TCP_USER_TIMEOUT.
    context.setsockopt(zmq.TCP_MAXRT, DEAD_PEER_TIMEOUT_S * 1000)
    return context


def receive(sock: zmq.Socket[bytes]) -> list[bytes]:
    """Return the frames of the next message. Raises `zmq.Again` if there is none."""
    frames = []
    more = True
    while more:
        # Read the "more" flag from the frame. `recv_multipart` reads it from the socket, which
        # costs more than the rest of this function.
        frame = sock.recv(_NOBLOCK, False, False)
        frames.append(frame.bytes)
        more = frame.more
    return frames


def send(
    sock: zmq.Socket[bytes], frames: Sequence[bytes], *, zero_copy_threshold: int = sys.maxsize
) -> None:
    """Send without blocking. Raises `zmq.Again`, or `zmq.ZMQError` if the peer is gone."""
    # Bypass pyzmq's `Socket.send`, whose handling of draft socket options doubles the cost per
    # frame.
    send_frame: Callable[..., object] = super(zmq.Socket, sock).send
    for frame in frames[:-1]:
        send_frame(frame, _MORE)
    send_frame(frames[-1], _NOBLOCK, len(frames[-1]) < zero_copy_threshold)


def set_socket_limits(sock: zmq.Socket[bytes], max_body: int) -> None:
    """Limit incoming bodies to `max_body` bytes."""
    sock.setsockopt(zmq.MAXMSGSIZE, max_body + MESSAGE_OVERHEAD_BYTES)


def read_monitor_events(monitor: zmq.Socket[bytes]) -> list[int]:
    """Return the pending events of a socket monitor."""
    # Parsed here, because importing zmq.utils.monitor takes 25 ms.
    events = []
    while True:
        try:
            events.append(_EVENT.unpack_from(monitor.recv_multipart(zmq.NOBLOCK)[0])[0])
        except zmq.Again:
            return events


def incoming(dealer: zmq.Socket[bytes]) -> Iterator[Message]:
    """Yield the pending messages.

    Skips messages that can't be decoded, such as those of another protocol version.
    """
    while True:
        try:
            frames = receive(dealer)
        except zmq.Again:
            return
        with contextlib.suppress(ProtocolError):
            yield decode(frames)


def close_sockets(dealer: zmq.Socket[bytes], monitor: zmq.Socket[bytes], *, linger: int) -> None:
    dealer.disable_monitor()
    monitor.close(linger=0)
    dealer.close(linger=linger)
