"""Stub callers and replicas that implement only the router's protocol, all in one process.

    python -m benchmarks.echo.peers '{"url": …, "callers": 8, "replicas": {"f0": 64}}'

Each caller and each replica has its own connection and identity. All share one socket and one loop,
because a process for each would take CPU time from the router. Replicas send the result immediately
(without an ACCEPT, like real replicas) or after `delay_s`. The process reads commands from stdin,
one JSON object per line, and prints a line of JSON when a command is done:

    {"calls": n, "window": w}   make n calls, w at a time: {"seconds", "latencies_ms"}
    {"calls": n, "pause_s": s}  make one call at a time, with a pause before each
    {"queue": n, "serve_s": s}  put n calls into the queue: {"queued": n}; after this reply, keep
                                n calls in the queue for s seconds
"""

from __future__ import annotations

import json
import sys
import time
from collections import deque
from typing import Any

import zmq

from benchmarks.echo.wire import Wire
from funker.protocol.key_files import client_keys, enable_curve
from funker.protocol.messages import Error, Ping, Pong, Ready, decode, encode

#: Seconds between a peer's PINGs.
PING_S = 0.5
#: Seconds for the router to reply to the first PING of every caller.
JOIN_TIMEOUT_S = 60.0


class Peers:
    """All callers and replicas.

    `pings`: whether to go on sending PINGs. The bare forwarder only needs the first. `adds`:
    replicas add the numbers in the body, for callers that check the result. `slots`: calls that
    each replica takes at a time.
    """

    def __init__(
        self,
        *,
        url: str,
        replicas: dict[str, int],
        callers: int = 1,
        key_file: str = "",
        pings: bool = True,
        delay_s: float = 0.0,
        body_bytes: int = 8,
        prefix: str = "",
        adds: bool = False,
        slots: int = 1,
    ) -> None:
        context = zmq.Context()
        context.set(zmq.MAX_SOCKETS, 8192)
        self._wire = Wire(context)
        self._send = self._wire.send
        self._keys = client_keys({"FUNKER_KEY_FILE": key_file}) if key_file else None
        self._url = url
        self._pings = pings
        self._delay_s = delay_s
        self._body = b"x" * body_bytes
        self._adds = adds
        self._slots = slots
        self._functions = [function.encode() for function in replicas]
        # Part of the IDs of this process's calls.
        self._mark = prefix.encode().hex().encode().rjust(6, b"0")
        self._callers = [f"{prefix}C{n}".encode() for n in range(callers)]
        self._replicas = {
            f"{prefix}R.{function}.{n}".encode(): function
            for function, number in replicas.items()
            for n in range(number)
        }
        self._stamps = dict.fromkeys(self._callers, 0)
        self._ping_at = 0.0
        self._number = 0
        # Start times of open calls, and delayed results, the earliest first.
        self._open: dict[bytes, float] = {}
        self._delayed: deque[tuple[float, bytes, bytes]] = deque()
        self.latencies_ms: list[float] = []

    def join(self) -> None:
        """Connect all peers. Replicas send READY, and callers return the router's stamps."""
        for n, name in enumerate([*self._callers, *self._replicas]):
            # The peer's name at the router, and the connection's name at our socket.
            self._wire.socket.setsockopt(zmq.ROUTING_ID, name)
            self._wire.socket.setsockopt(zmq.CONNECT_ROUTING_ID, name)
            enable_curve(self._wire.socket, self._keys)
            self._wire.socket.connect(self._url)
            if (function := self._replicas.get(name)) is not None:
                ready = Ready(
                    function=function,
                    replica=name.decode(),
                    session=f"{n:032x}",
                    slots=self._slots,
                    free=self._slots,
                )
                self._send(name, *encode(ready))
        self._ping()
        deadline = time.monotonic() + JOIN_TIMEOUT_S
        while not all(self._stamps.values()):
            self._poll()
            if time.monotonic() > deadline:
                raise TimeoutError("the router doesn't reply")
        if self._pings:
            self._ping()

    def call(self, calls: int, *, window: int = 1, pause_s: float = 0.0) -> dict[str, Any]:
        """Make calls, `window` at a time, to all functions in turn."""
        self.latencies_ms = []
        started = time.monotonic()
        sent = 0
        while len(self.latencies_ms) < calls:
            while sent < calls and len(self._open) < window:
                if pause_s:
                    self._idle(pause_s)
                self._make_call()
                sent += 1
            self._poll()
        return {"seconds": time.monotonic() - started, "latencies_ms": self.latencies_ms}

    def queue(self, calls: int) -> dict[str, Any]:
        """Make calls until this many are open."""
        while len(self._open) < calls:
            self._make_call()
            if len(self._open) % 64 == 0:
                self._poll(0)
        return {"queued": len(self._open)}

    def serve(self, seconds: float) -> None:
        """Keep as many calls open as now, for so many seconds."""
        until = time.monotonic() + seconds
        wanted = len(self._open)
        while time.monotonic() < until:
            self._poll(5)
            while len(self._open) < wanted:
                self._make_call()

    def _make_call(self) -> None:
        self._number += 1
        caller = self._callers[self._number % len(self._callers)]
        function = self._functions[self._number % len(self._functions)]
        id = b"%s%026x" % (self._mark, self._number)
        self._open[id] = time.monotonic()
        header = b'{"id":"%s","function":"%s","deadline_ms":600000}' % (id, function)
        self._send(caller, b"CALL", header, self._body)

    def _idle(self, seconds: float) -> None:
        until = time.monotonic() + seconds
        while (left := until - time.monotonic()) > 0:
            self._poll(int(left * 1000) + 1)

    def _poll(self, timeout_ms: int = 100) -> None:
        """Handle all messages that have arrived and all results that are due, or wait for some."""
        if self._delayed:
            due = int((self._delayed[0][0] - time.monotonic()) * 1000) + 1
            timeout_ms = max(0, min(timeout_ms, due))
        if timeout_ms == 0 or self._wire.socket.poll(timeout_ms):
            for _ in range(256):
                try:
                    self._on_message(*self._wire.receive())
                except zmq.Again:
                    break
        now = time.monotonic()
        while self._delayed and self._delayed[0][0] <= now:
            _, replica, id = self._delayed.popleft()
            self._send_result(replica, id)
        if self._pings and now >= self._ping_at:
            self._ping()

    def _on_message(self, me: bytes, kind: bytes, header: bytes, body: bytes = b"") -> None:
        if kind == b"CALL":
            id = header[7:39]
            if self._adds:
                self._body = b"%d" % sum(json.loads(body).values())
            if self._delay_s:
                self._send(me, b"ACCEPT", b'{"id":"%s","replica":"%s"}' % (id, me))
                self._delayed.append((time.monotonic() + self._delay_s, me, id))
            else:
                self._send_result(me, id)
        elif kind == b"RESULT":
            id = header[7:39]
            self.latencies_ms.append((time.monotonic() - self._open.pop(id)) * 1000)
            self._send(me, b"ACK", b'{"id":"%s"}' % id)
        elif kind in (b"PONG", b"ERROR"):
            message = decode([kind, header])
            if isinstance(message, Pong) and me in self._stamps:
                self._stamps[me] = message.stamp
            elif isinstance(message, Error):
                raise RuntimeError(f"{me!r} received {message}")

    def _send_result(self, replica: bytes, id: bytes) -> None:
        header = b'{"id":"%s","replica":"%s","times":{"run":1}}' % (id, replica)
        self._send(replica, b"RESULT", header, self._body)

    def _ping(self) -> None:
        self._ping_at = time.monotonic() + PING_S
        for caller, stamp in self._stamps.items():
            self._send(caller, *encode(Ping(number=1, echo=stamp)))
        for replica in self._replicas:
            self._send(replica, b"PING", b'{"number":1}')


def main() -> None:
    peers = Peers(**json.loads(sys.argv[1]))
    peers.join()
    print(json.dumps({"joined": True}), flush=True)
    for line in sys.stdin:
        command = json.loads(line)
        serve_s = command.pop("serve_s", 0.0)
        if "queue" in command:
            done = peers.queue(command["queue"])
        else:
            done = peers.call(command.pop("calls"), **command)
        print(json.dumps(done), flush=True)
        peers.serve(serve_s)


if __name__ == "__main__":
    main()
