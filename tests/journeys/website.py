"""A client for a website at its own host name: browser-like requests, and concurrent load."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import socket
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO

from websockets.sync.client import ClientConnection, connect

from tests.waiting import until

#: Seconds until a test fails. Nothing here takes nearly as long.
STEP_TIMEOUT_S = 60.0
CLIENT_COUNT = 8
#: Seconds between two orders of a client. Without a pause, the clients take both cores.
PAUSE_S = 0.05


@dataclass(frozen=True)
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes


@dataclass
class Website:
    """`address` is the gateway's, `ledger` the file in which the shop records its orders."""

    name: str
    address: tuple[str, int]
    ledger: Path
    _ids: Iterator[int] = field(default_factory=itertools.count)

    @property
    def host(self) -> str:
        return f"{self.name}.test"

    def request(
        self,
        method: str,
        path: str,
        body: bytes | IO[bytes] | None = None,
        **headers: str,
    ) -> Response:
        """Send a request over a new connection. `headers` have underscores for dashes."""
        with contextlib.closing(self.connection()) as connection:
            return self.request_over(connection, method, path, body, **headers)

    def request_over(
        self,
        connection: http.client.HTTPConnection,
        method: str,
        path: str,
        body: bytes | IO[bytes] | None = None,
        **headers: str,
    ) -> Response:
        http_headers = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(method, path, body, {"Host": self.host, **http_headers})
        response = connection.getresponse()
        return Response(response.status, response.msg, response.read())

    def connection(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(*self.address, timeout=STEP_TIMEOUT_S)

    def socket(self) -> socket.socket:
        return socket.create_connection(self.address, STEP_TIMEOUT_S)

    def chat(self, **options) -> ClientConnection:
        """Open a WebSocket."""
        options = {"proxy": None, "open_timeout": STEP_TIMEOUT_S, **options}
        return connect(f"ws://{self.host}/chat", sock=self.socket(), **options)

    def orders(self) -> dict[str, list[str]]:
        """Return the servers that received each order, as `host:process`."""
        received: dict[str, list[str]] = {}
        for line in self.ledger.read_text().splitlines():
            order, server = line.split()
            received.setdefault(order, []).append(server)
        return received

    def order(self, connection: http.client.HTTPConnection, kind: str = "") -> tuple[str, str]:
        """Order something. Returns the order's ID, and the response's status or the error.

        `kind` is empty or `slow`.
        """
        order = f"{kind}{next(self._ids)}"
        try:
            response = self.request_over(
                connection, "POST", f"/orders?id={order}&{kind}", b"apples"
            )
        except (OSError, http.client.HTTPException) as error:
            return order, repr(error)
        if response.status == 200 and response.body != order.encode():
            return order, f"the response to {response.body!r}"
        return order, str(response.status)

    @contextlib.contextmanager
    def held_orders(self, orders: int) -> Iterator[list[Future[tuple[str, str]]]]:
        """Send this many orders, whose responses the shop holds back until the end of the block."""

        def order() -> tuple[str, str]:
            with contextlib.closing(self.connection()) as connection:
                return self.order(connection, "slow")

        closed = self.ledger.with_suffix(".closed")
        with ThreadPoolExecutor(orders) as threads:
            closed.touch()
            try:
                yield [threads.submit(order) for _ in range(orders)]
            finally:
                closed.unlink()

    @contextlib.contextmanager
    def under_load(self) -> Iterator[Clients]:
        """Let clients send orders continuously until the end of the block."""
        clients = Clients(self)
        threads = [threading.Thread(target=clients.send_orders) for _ in range(CLIENT_COUNT)]
        for thread in threads:
            thread.start()
        try:
            clients.until_served()
            yield clients
            clients.until_served()
        finally:
            clients.stop.set()
            for thread in threads:
                thread.join()


class Clients:
    def __init__(self, site: Website) -> None:
        self.stop = threading.Event()
        #: The outcome of each order.
        self.outcomes: dict[str, str] = {}
        self._site = site

    def send_orders(self) -> None:
        with contextlib.closing(self._site.connection()) as connection:
            while not self.stop.wait(PAUSE_S):
                order, outcome = self._site.order(connection)
                self.outcomes[order] = outcome
                if outcome != "200":
                    connection.close()  # `http.client` opens a new one

    def until_served(self) -> None:
        """Wait until the clients have sent some orders from now on."""
        target = len(self.outcomes) + 10 * CLIENT_COUNT
        until(lambda: len(self.outcomes) >= target, "responses to orders", within=60)

    def failed(self) -> Mapping[str, str]:
        return {order: outcome for order, outcome in self.outcomes.items() if outcome != "200"}
