"""A replica's peers over bare sockets: a caller and a router."""

from __future__ import annotations

import json
import secrets
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import zmq

from funker.protocol.channels import has_channel
from funker.protocol.connection import set_socket_limits
from funker.protocol.messages import (
    JSON,
    Ack,
    Call,
    Error,
    Message,
    Ping,
    Pong,
    Ready,
    Result,
    decode,
    encode,
)

if TYPE_CHECKING:
    from tests.conformance.replica import Replica

#: Seconds to wait for a message. Nothing here takes nearly as long.
STEP_TIMEOUT_S = 20.0
#: Bytes of the largest body that these peers accept.
MAX_BODY_BYTES = 80 * 1024 * 1024


def body_of(arguments: dict[str, Any]) -> bytes:
    return json.dumps(arguments).encode()


class Peer:
    """Receives messages of certain kinds, and skips others."""

    socket: zmq.Socket[bytes]

    def send(self, message: Message) -> None:
        raise NotImplementedError

    def next(self, seconds: float) -> Message | None:
        """Return the next message within `seconds`."""
        raise NotImplementedError

    def receive(self, *kinds: type[Message], within: float = STEP_TIMEOUT_S):
        """Return the next message, of one of `kinds` if given."""
        deadline = time.monotonic() + within
        while (message := self.next(max(0.0, deadline - time.monotonic()))) is not None:
            if not kinds or isinstance(message, kinds):
                return message
        raise TimeoutError(f"no {' or '.join(kind.kind for kind in kinds) or 'message'}")

    def outcome(
        self, call: Call, *, ack: bool = True, within: float = STEP_TIMEOUT_S
    ) -> Result | Error:
        """Return the outcome of a call, and acknowledge it unless `ack` is false."""
        deadline = time.monotonic() + within
        while True:
            outcome = self.receive(Result, Error, within=max(0.0, deadline - time.monotonic()))
            if outcome.id == call.id:
                break
        if ack:
            self.send(Ack(id=call.id))
        assert isinstance(outcome, Result | Error)
        return outcome

    def receive_all(self, *kinds: type[Message], within: float) -> Iterator[Message]:
        """Return the messages of some kinds within a time."""
        deadline = time.monotonic() + within
        while (message := self.next(max(0.0, deadline - time.monotonic()))) is not None:
            if isinstance(message, kinds):
                yield message


class Caller(Peer):
    """Talks to a replica directly, and may break the rules."""

    def __init__(self, context: zmq.Context[zmq.Socket[bytes]], replica: Replica) -> None:
        self._replica = replica
        self._pings = 0
        self.socket = context.socket(zmq.DEALER)
        self.socket.setsockopt(zmq.RECONNECT_IVL, 5)
        self.socket.setsockopt(zmq.LINGER, 0)
        set_socket_limits(self.socket, MAX_BODY_BYTES)
        self.socket.connect(replica.listen)

    def send(self, message: Message) -> None:
        self.socket.send_multipart(encode(message))

    def next(self, seconds: float) -> Message | None:
        if not self.socket.poll(int(seconds * 1000)):
            return None
        return decode(self.socket.recv_multipart())

    def ping(self) -> Pong:
        """Send a PING and return the PONG: the replica has handled all earlier messages by then."""
        self._pings += 1
        self.send(Ping(number=self._pings, function=self._replica.function))
        while (pong := self.receive(Pong)).number != self._pings:
            pass
        assert isinstance(pong, Pong)
        return pong

    def wait_for_state(self, *states: str) -> Pong:
        """Return the PONG of a replica in one of these states."""
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while (pong := self.ping()).state not in states:
            if time.monotonic() > deadline:
                raise TimeoutError(f"the replica is {pong.state}, not {' or '.join(states)}")
            time.sleep(0.005)
        return pong

    def call(self, do: str | None = None, /, **arguments) -> Call:
        """Wait for an idle replica, and send a call. Keywords with `_` set header fields."""
        fields = {name[1:]: arguments.pop(name) for name in list(arguments) if name.startswith("_")}
        session = self.wait_for_state("idle").session
        body = body_of(arguments if do is None else {"do": do, **arguments})
        call = new_call(self._replica.function, session, **{"body": body, **fields})
        self.send(call)
        return call

    def close(self) -> None:
        self.socket.close(linger=0)


class Router(Peer):
    """A router for one replica. Replies to PINGs whenever it receives messages."""

    def __init__(
        self,
        context: zmq.Context[zmq.Socket[bytes]],
        *,
        keys: tuple[bytes, bytes] | None = None,
        port: int = 0,
    ) -> None:
        self.epoch = secrets.token_hex(8)
        self.known = True
        self.stamp = 0
        self.is_muted = False
        #: The echoes in PINGs.
        self.echoes: list[int] = []
        #: The routing id of the last sender.
        self.name = b""
        #: The frame of its channel, if it has one.
        self._channel: list[bytes] = []
        self.socket = context.socket(zmq.ROUTER)
        self.socket.setsockopt(zmq.ROUTER_MANDATORY, 1)
        self.socket.setsockopt(zmq.ROUTER_HANDOVER, 1)
        self.socket.setsockopt(zmq.LINGER, 0)
        set_socket_limits(self.socket, MAX_BODY_BYTES)
        if keys is not None:
            self.socket.setsockopt(zmq.CURVE_SERVER, 1)
            self.socket.setsockopt(zmq.CURVE_PUBLICKEY, keys[0])
            self.socket.setsockopt(zmq.CURVE_SECRETKEY, keys[1])
        if port:
            self.socket.bind(f"tcp://127.0.0.1:{port}")
            self.port = port
        else:
            self.port = self.socket.bind_to_random_port("tcp://127.0.0.1")
        self.address = f"127.0.0.1:{self.port}"

    def send(self, message: Message) -> None:
        self.socket.send_multipart([self.name, *self._channel, *encode(message)])

    def next(self, seconds: float) -> Message | None:
        deadline = time.monotonic() + seconds
        while self.socket.poll(max(0, int((deadline - time.monotonic()) * 1000))):
            self.name, *frames = self.socket.recv_multipart()
            self._channel = [frames.pop(0)] if has_channel(frames) else []
            message = decode(frames)
            if not isinstance(message, Ping):
                return message
            self.echoes.append(message.echo)
            if not self.is_muted:
                self.stamp += 1
                self.send(
                    Pong(
                        number=message.number,
                        epoch=self.epoch,
                        stamp=self.stamp,
                        known=self.known,
                    )
                )
                self.known = True
        return None

    def ready(self) -> Ready:
        ready = self.receive(Ready)
        assert isinstance(ready, Ready)
        return ready

    def call(self, ready: Ready, do: str, /, **arguments) -> Call:
        """Send a call to the replica after its READY. Keywords with `_` set header fields."""
        fields = {name[1:]: arguments.pop(name) for name in list(arguments) if name.startswith("_")}
        body = body_of({"do": do, **arguments})
        call = new_call(ready.function, ready.session, **{"body": body, **fields})
        self.send(call)
        return call

    def close(self) -> None:
        self.socket.close(linger=0)


def new_call(function: str, session: str, **fields) -> Call:
    """Return a CALL with a new id."""
    defaults = {"id": secrets.token_hex(16), "content_type": JSON}
    return Call(**{**defaults, "function": function, "session": session, **fields})
