"""The connection of a caller, a replica or the reconciler to a router.

ZeroMQ connects and reconnects silently. The socket's monitor reports each `ConnectionChange`, and
so whether messages get through, whether the router refuses the key, and when to retry less often.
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
from funker.protocol.heartbeat import Connected, ConnectionChange, Disconnected, HungUp, Refused
from funker.protocol.key_files import ROUTER_NAME, Keys, secure
from funker.protocol.messages import Message, decode, encode

#: Bytes that a message may have in addition to the largest body. Enough for the header, and for
#: bodies that are slightly too large: these get an error instead of a closed connection.
SPARE = 1024 * 1024
#: Milliseconds between ZMTP heartbeats, and until a silent connection is closed. Shorter limits
#: close connections while large bodies cross them.
HEARTBEAT_MS, HEARTBEAT_TIMEOUT_MS = 5000, 30000
#: Milliseconds before the next try after a failed connection: at first, and later.
RECONNECT_MS, RECONNECT_MAX_MS = 10, 250
#: How many handshakes in a row must break off before the client slows down, and the milliseconds
#: between tries from then on. ZeroMQ itself would retry at once, so a thousand replicas with
#: outdated keys would overload a router.
UNWELCOME, UNWELCOME_MS = 20, 1000
#: Seconds until another try after the router refused the key. They grow by the first number with
#: each refusal, up to the second. A router learns a new function's key a moment after the function
#: starts, and an old router may still answer while a new one starts.
REFUSED_S, REFUSED_MAX_S = 0.1, 1.0
#: Milliseconds for the TCP connection to a router. The address of a dead container doesn't answer
#: at all, and ZeroMQ looks the name up again only for the next try.
CONNECT_MS = 1000
#: Seconds for trying one of several routers before another one may be chosen.
CHOSEN_S = 0.3

#: Failed handshakes after which ZeroMQ doesn't reconnect, with the reason.
REFUSALS: dict[int, str] = {
    zmq.EVENT_HANDSHAKE_FAILED_AUTH: "it doesn't know the key",
    zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL: "one side has keys and the other has none",
}
BREAKS_OFF = "it breaks off the handshake, probably because it has another key"
#: The events that the monitor reports.
WATCHED = (
    zmq.EVENT_HANDSHAKE_SUCCEEDED
    | zmq.EVENT_HANDSHAKE_FAILED_AUTH
    | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
    | zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL
    | zmq.EVENT_DISCONNECTED
)

_EVENT = struct.Struct("=H")  # a value follows, which isn't needed
# Plain numbers, because pyzmq combines its enumerations anew for each frame.
_NOBLOCK = int(zmq.NOBLOCK)
_MORE = int(zmq.NOBLOCK | zmq.SNDMORE)
_POLLIN = int(zmq.POLLIN)


class Watcher(Protocol):
    """Watches sockets for messages: a `zmq.Poller`, or the readers of an event loop."""

    def register(self, socket: zmq.Socket[bytes], flags: int, /) -> None: ...
    def unregister(self, socket: zmq.Socket[bytes], /) -> None: ...


class Connection:
    """A DEALER socket that stays connected to a router, and its monitor.

    Each connection has its own ZeroMQ context, because a stalled look-up of a name holds up all
    connections of a context.
    """

    #: Frames of this size or more are sent without a copy. That costs a thread and some time.
    shares_from = sys.maxsize

    def __init__(
        self,
        address: str,
        *,
        name: bytes,
        keys: Keys | None,
        reconnect_max_ms: int = RECONNECT_MAX_MS,
        immediate: bool = False,
    ) -> None:
        """`address` is "host:port" or a ZeroMQ endpoint. By its `name` the router recognises the
        client on later connections. With `immediate`, messages aren't kept while there is no
        connection.

        Incoming messages have no size limit here, because ZeroMQ would close the connection for
        good. The router has a limit, and readers check sizes.

        Raises `FunkerError` for an invalid address, and `zmq.ZMQError` without free descriptors.
        """
        self.address = address
        self._name = name
        self._keys = keys
        self._reconnect_max_ms = reconnect_max_ms
        # Replaces ZeroMQ's option of the same name. That option drops unread messages when a
        # connection breaks off, and crashes the process if a message is being read.
        self._immediate = immediate
        self._is_up = False
        # Whether this is one of several routers, their addresses, and since when the client tries
        # this one.
        self._is_chosen = False
        self._routers: list[str] = []
        self._dialled_at = 0.0
        self._watcher: Watcher | None = None
        #: How many handshakes in a row broke off, and how many were refused.
        self.hang_ups = self.refusals = 0
        #: When to call `redial` after a refusal. `RouterSession` has its own times.
        self.dial_at = float("inf")
        #: Why the router refuses the client. Empty: it doesn't, as far as is known.
        self.refusal = ""
        self._context = zmq.Context()
        try:
            self._dial()
        except BaseException:
            self._context.term()
            raise

    def watch(self, watcher: Watcher) -> None:
        """Have `watcher` watch `dealer` and `monitor`, also after they are replaced."""
        self._watcher = watcher
        for sock in (self.dealer, self.monitor):
            watcher.register(sock, zmq.POLLIN)

    def changes(self) -> list[ConnectionChange]:
        """Return the changes since the last call."""
        changes: list[ConnectionChange] = []
        for event in heard(self.monitor):
            if event == zmq.EVENT_CONNECT_RETRIED:
                # ZeroMQ would retry this router for ever, but another one may serve by now.
                if time.monotonic() >= self._dialled_at + CHOSEN_S:
                    self.redial()
                    break
                continue
            self._is_up = event == zmq.EVENT_HANDSHAKE_SUCCEEDED
            if event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
                self.hang_ups = 0
                self.refusals = 0
                self.refusal = ""
                changes.append(Connected())
            elif event == zmq.EVENT_DISCONNECTED:
                changes.append(Disconnected())
            elif event in REFUSALS:
                self.refusal = REFUSALS[event]
                self.refusals += 1
                self.dial_at = time.monotonic() + min(self.refusals * REFUSED_S, REFUSED_MAX_S)
                changes.append(Refused(self.refusal))
            else:
                self.hang_ups += 1
                changes.append(HungUp())
                if self.hang_ups == UNWELCOME:
                    self.refusal = BREAKS_OFF
                    self.redial()
        return changes

    def messages(self) -> Iterator[Message]:
        return incoming(self.dealer)

    def is_readable(self) -> bool:
        """Whether messages have arrived. Event loops must check after each `send`, because sending
        may clear the signal on ZeroMQ's descriptor."""
        return bool(int(self.dealer.getsockopt(zmq.EVENTS)) & _POLLIN)

    def send(self, message: Message) -> bool:
        """Send a message now or on the next connection. Returns whether that is possible."""
        if self._immediate and not self._is_up:
            return False
        try:
            send(self.dealer, encode(message), shares_from=self.shares_from)
        except zmq.Again:  # ZeroMQ keeps no messages for a router that refuses the key
            return False
        return True

    def redial(self) -> None:
        """Drop the connection and its unsent messages, look the address up again, and connect.

        Raises `zmq.ZMQError` without free descriptors.
        """
        self._hang_up(linger=0)
        self._dial()
        if self._watcher is not None:
            self.watch(self._watcher)

    def close(self, *, linger: int) -> None:
        if not self.dealer.closed:  # closed if connecting failed
            self._hang_up(linger=linger)
        self._context.term()

    def _dial(self) -> None:
        self._is_up = False
        self.dial_at = float("inf")
        endpoint = self._endpoint()
        self._dialled_at = time.monotonic()
        unwelcome = self.hang_ups >= UNWELCOME
        self.dealer = dealer = self._context.socket(zmq.DEALER)
        try:
            dealer.setsockopt(zmq.ROUTING_ID, self._name)
            dealer.setsockopt(zmq.SNDHWM, 0)
            dealer.setsockopt(zmq.RECONNECT_IVL, UNWELCOME_MS if unwelcome else RECONNECT_MS)
            dealer.setsockopt(
                zmq.RECONNECT_IVL_MAX, UNWELCOME_MS if unwelcome else self._reconnect_max_ms
            )
            dealer.setsockopt(zmq.CONNECT_TIMEOUT, CONNECT_MS)
            notice_silence(dealer)
            secure(dealer, self._keys)
            watched = WATCHED | (zmq.EVENT_CONNECT_RETRIED if self._is_chosen else 0)
            self.monitor = dealer.get_monitor_socket(watched)
        except BaseException:  # no free descriptors, for example
            dealer.close(linger=0)
            raise
        try:
            dealer.connect(endpoint)
        except zmq.ZMQError as error:
            hang_up(dealer, self.monitor, linger=0)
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
            from funker.protocol.router_discovery import chosen

            router = chosen(host, int(port), self._routers)
        self._is_chosen = bool(router)
        return f"tcp://{router or host}:{port}"

    def _hang_up(self, *, linger: int) -> None:
        if self._watcher is not None:
            for sock in (self.dealer, self.monitor):
                self._watcher.unregister(sock)
        hang_up(self.dealer, self.monitor, linger=linger)


# For all ZeroMQ sockets of the protocol


def receive(sock: zmq.Socket[bytes]) -> list[bytes]:
    """Return the frames of the next message. Raises `zmq.Again` if there is none."""
    frames = []
    more = True
    while more:
        # Ask the frame whether another one follows. `recv_multipart` asks the socket, which takes
        # longer than everything else here.
        frame = sock.recv(_NOBLOCK, False, False)
        frames.append(frame.bytes)
        more = frame.more
    return frames


def send(
    sock: zmq.Socket[bytes], frames: Sequence[bytes], *, shares_from: int = sys.maxsize
) -> None:
    """Send a message without waiting. Raises `zmq.Again`, or `zmq.ZMQError` if the peer is gone."""
    # Skip pyzmq's `Socket.send`: its options for draft sockets double the cost of each frame.
    send_frame: Callable[..., object] = super(zmq.Socket, sock).send
    for frame in frames[:-1]:
        send_frame(frame, _MORE)
    send_frame(frames[-1], _NOBLOCK, len(frames[-1]) < shares_from)


def guard(sock: zmq.Socket[bytes], max_body: int) -> None:
    """Limit what a socket receives to bodies of `max_body` bytes, and detect silent peers."""
    sock.setsockopt(zmq.MAXMSGSIZE, max_body + SPARE)
    notice_silence(sock)


def notice_silence(sock: zmq.Socket[bytes]) -> None:
    """Have the socket detect a peer that is gone without closing the connection."""
    sock.setsockopt(zmq.HEARTBEAT_IVL, HEARTBEAT_MS)
    sock.setsockopt(zmq.HEARTBEAT_TIMEOUT, HEARTBEAT_TIMEOUT_MS)


def heard(monitor: zmq.Socket[bytes]) -> list[int]:
    """Return the events that a monitor has reported."""
    # Parsed here, because importing zmq.utils.monitor takes 25 ms.
    events = []
    while True:
        try:
            events.append(_EVENT.unpack_from(monitor.recv_multipart(zmq.NOBLOCK)[0])[0])
        except zmq.Again:
            return events


def incoming(dealer: zmq.Socket[bytes]) -> Iterator[Message]:
    """Return the messages that have arrived. Skips unreadable messages: their sender speaks another
    version of the protocol, or none."""
    while True:
        try:
            frames = receive(dealer)
        except zmq.Again:
            return
        with contextlib.suppress(ProtocolError):
            yield decode(frames)


def hang_up(dealer: zmq.Socket[bytes], monitor: zmq.Socket[bytes], *, linger: int) -> None:
    dealer.disable_monitor()
    monitor.close(linger=0)
    dealer.close(linger=linger)
