"""Sends HTTP requests at a fixed rate to a port on several nodes, and records the outcomes."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

#: Seconds for a node to accept a connection, and for the response.
CONNECT_TIMEOUT_S, RESPONSE_TIMEOUT_S = 1.0, 30.0
#: Requests in flight at most, for each path.
MAX_PENDING = 200
#: The outcome of a request for which no node accepted a connection.
REFUSED = "refused"


@dataclass(frozen=True)
class Request:
    sent_at: float
    ended_at: float
    #: Empty for status 200. Otherwise `REFUSED`, a status, or the name of an exception.
    error: str


@dataclass
class Load:
    """The requests to one path."""

    interval_s: float
    requests: list[Request] = field(default_factory=list)

    @property
    def errors(self) -> list[str]:
        return [request.error for request in self.requests if request.error]

    @property
    def refused_s(self) -> float:
        """The total time in which no node accepted connections."""
        return self.errors.count(REFUSED) * self.interval_s

    @property
    def gaps_s(self) -> list[float]:
        """The times between successful responses, from the first request to the last."""
        times = [request.ended_at for request in self.requests if not request.error]
        sent = [request.sent_at for request in self.requests]
        times = sorted([min(sent), *times, max(sent)])
        return [later - earlier for earlier, later in itertools.pairwise(times)]


@contextlib.contextmanager
def under_load(hosts: Sequence[str], port: int, path: str, *, rate: float) -> Iterator[Load]:
    """Send `rate` requests per second during the block. The result is complete after the block.

    Each request has a new connection, to the first host that accepts one, like a client that finds
    several addresses in DNS. No request is repeated.
    """
    load, stop = Load(1 / rate), threading.Event()

    def send(number: int) -> None:
        first, sent_at = number % len(hosts), time.monotonic()
        error = _get([*hosts[first:], *hosts[:first]], port, path)
        load.requests.append(Request(sent_at, time.monotonic(), error))

    def send_at_rate() -> None:
        started_at = time.monotonic()
        with ThreadPoolExecutor(MAX_PENDING) as threads:
            for number in itertools.count():
                if stop.wait(started_at + number / rate - time.monotonic()):
                    return
                threads.submit(send, number)

    pacer = threading.Thread(target=send_at_rate)
    pacer.start()
    try:
        yield load
    finally:
        stop.set()
        pacer.join()


def _get(hosts: Sequence[str], port: int, path: str) -> str:
    for host in hosts:
        connection = http.client.HTTPConnection(host, port, timeout=CONNECT_TIMEOUT_S)
        with contextlib.closing(connection):
            try:
                connection.connect()
            except OSError:
                continue
            try:
                connection.sock.settimeout(RESPONSE_TIMEOUT_S)
                connection.request("GET", path)
                response = connection.getresponse()
                response.read()
            except (OSError, http.client.HTTPException) as error:
                return type(error).__name__
            return "" if response.status == 200 else f"status {response.status}"
    return REFUSED
