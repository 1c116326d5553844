"""Requests to the agent: JSON lines over a socket in the state directory.

    {"do": "status"}                        return the status
    {"do": "look", "retry": NAME}           read the functions' files first; restart failed replicas
                                            of the function NAME (may be empty) without delay
    {"do": "http", "address": HOST:PORT}    have the gateway listen there first; empty: nowhere
    {"do": "try", "id": ID, "pid": PID, "spec": {…}, "variables": {…}}
                                            start a trial: a replica that gets no calls, and runs
                                            at most as long as the process PID
    {"do": "end_trial", "id": ID}           stop the trial's replica
    {"do": "wait", "of": "generation", "since": n, "seconds": s}
                                            return the status once its `generation` is above n, or
                                            after s seconds

Fields of the status: `pid`; `started`, a Unix time; `version` of the replicas' runtime and
`program` of the whole of Funker; `functions` by name and `trials` by ID (see `Supervisor.status`);
`children`, the process IDs of the controller; `http` with the gateway's `address`, and why the last
other address was `refused`; `https` with Caddy's `port`, whether Caddy is `running`, and why not
(`refused`), or null without HTTPS.

`generation` grows with each event, `edition` only when functions or their health change, or after a
request to `look`.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import selectors
import socket
import time
from collections.abc import Callable, Mapping
from typing import Any

from funker.backends.errors import NoController
from funker.backends.local.state import StateDirectory

#: Bytes. The longest request has a function's spec, with all its variables.
_MAX_REQUEST = 4 * 1024 * 1024
#: Bytes of one read.
_CHUNK = 65536
#: Seconds for an answer.
_PATIENCE_S = 10.0
#: Seconds for which the agent may hold a request for the next status.
_LONG_POLL_S = 30.0

#: Counters for `wait`. An unknown name is a `KeyError`, which ends the connection.
_NUMBERS = {"generation": "generation", "edition": "edition"}

Request = dict[str, Any]
Status = dict[str, Any]


def ask(state: StateDirectory, do: str, **fields: Any) -> Status:
    """Send one request to the agent. Raises `NoController`."""
    request = json.dumps({"do": do, **fields}).encode() + b"\n"
    try:
        with socket.socket(socket.AF_UNIX) as sock:
            sock.settimeout(_PATIENCE_S + float(fields.get("seconds", 0.0)))
            sock.connect(state.agent_socket)
            sock.sendall(request)
            with sock.makefile("rb") as answers:
                line = answers.readline()
        answer: Status = json.loads(line)
    except (OSError, ValueError) as error:
        raise NoController(
            f"no local controller is up for {state.root}",
            hint="`funker up --backend local` starts one.",
        ) from error
    return answer


class Server:
    """Answers requests in the agent's loop."""

    def __init__(
        self,
        state: StateDirectory,
        selector: selectors.BaseSelector,
        *,
        actions: Mapping[str, Callable[[Request], None]],
        answer: Callable[[], Status],
    ) -> None:
        """`actions` has what to do for a request before the answer, by the request's `do`."""
        self._path = state.agent_socket
        self._selector = selector
        self._actions = actions
        self._answer = answer
        self._connections: dict[int, _Connection] = {}
        with contextlib.suppress(FileNotFoundError):
            os.unlink(self._path)  # noqa: PTH108 - from an agent that was killed
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.bind(self._path)
        self._socket.listen(128)
        self._socket.setblocking(False)
        selector.register(self._socket, selectors.EVENT_READ, self._accept)

    def wakeup(self) -> float:
        """Return when the next `wait` times out, on the monotonic clock."""
        return min((c.until for c in self._connections.values()), default=float("inf"))

    def changed(self, news: dict[str, int]) -> None:
        """Answer each `wait` with an older counter or an expired time."""
        now = time.monotonic()
        for connection in list(self._connections.values()):
            if connection.until <= now or connection.since < news[connection.number]:
                connection.rest()
                self._reply(connection)

    def close(self) -> None:
        for connection in list(self._connections.values()):
            self._drop(connection)
        self._selector.unregister(self._socket)
        self._socket.close()
        with contextlib.suppress(FileNotFoundError):
            os.unlink(self._path)  # noqa: PTH108

    def _accept(self, _: int) -> None:
        with contextlib.suppress(BlockingIOError, ConnectionAbortedError):
            sock, _address = self._socket.accept()
            sock.setblocking(False)
            connection = _Connection(sock)
            self._connections[sock.fileno()] = connection
            self._selector.register(
                sock, selectors.EVENT_READ, lambda events: self._serve(connection, events)
            )

    def _serve(self, connection: _Connection, events: int) -> None:
        try:
            if events & selectors.EVENT_WRITE:
                self._flush(connection)
            if events & selectors.EVENT_READ:
                self._hear(connection)
        except (BlockingIOError, InterruptedError):
            pass
        except (OSError, ValueError, KeyError, TypeError):
            self._drop(connection)  # disconnected, or an invalid request

    def _hear(self, connection: _Connection) -> None:
        data = connection.sock.recv(_CHUNK)
        connection.heard += data
        line, newline, connection.heard = connection.heard.partition(b"\n")
        if not data or len(line) > _MAX_REQUEST:
            self._drop(connection)
        elif not newline:
            connection.heard = line
        else:
            request = json.loads(line)
            if request["do"] == "wait":
                connection.number = _NUMBERS[request["of"]]
                connection.since = int(request["since"])
                connection.until = time.monotonic() + float(request["seconds"])
            else:
                if action := self._actions.get(request["do"]):
                    action(request)
                self._reply(connection)

    def _reply(self, connection: _Connection) -> None:
        connection.unsent += json.dumps(self._answer()).encode() + b"\n"
        try:
            self._flush(connection)
        except BlockingIOError:
            pass
        except OSError:
            self._drop(connection)

    def _flush(self, connection: _Connection) -> None:
        try:
            while connection.unsent:
                connection.unsent = connection.unsent[connection.sock.send(connection.unsent) :]
        finally:
            wanted = selectors.EVENT_READ | (selectors.EVENT_WRITE if connection.unsent else 0)
            key = self._selector.get_key(connection.sock)
            if key.events != wanted:
                self._selector.modify(connection.sock, wanted, key.data)

    def _drop(self, connection: _Connection) -> None:
        if self._connections.pop(connection.sock.fileno(), None):
            self._selector.unregister(connection.sock)
            connection.sock.close()


class _Connection:
    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.heard = b""
        self.unsent = b""
        self.number = "generation"
        self.rest()

    def rest(self) -> None:
        self.until = self.since = float("inf")


def next_status(state: StateDirectory, generation: int, *, timeout_s: float = math.inf) -> Status:
    """Return the status after the change that follows `generation`, or earlier without a change.

    Raises `NoController`.
    """
    seconds = min(timeout_s, _LONG_POLL_S)
    return ask(state, "wait", of="generation", since=generation, seconds=seconds)
