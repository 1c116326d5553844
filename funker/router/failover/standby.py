"""The standby router, and split-brain detection for the active router.

FUNKER_ROUTERS is the number of routers. They discover each other through the DNS name that callers
use, and probe each other's control port, which only an active router opens. `core.takeover` makes
the decisions from these probes. A standby also copies the active router's catalogue, and forwards
the connections of clients that connect to an arbitrary router.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import socket
import threading
import time
from collections.abc import Callable, Collection
from pathlib import Path
from typing import NamedTuple, Self

import zmq

from funker.protocol import dns
from funker.protocol.connection import incoming, new_context
from funker.protocol.key_files import (
    CONTROL_PORT,
    ROUTER_NAME,
    ROUTER_PORT,
    RouterKeys,
    enable_curve,
)
from funker.protocol.messages import Query, Reply, encode
from funker.protocol.router_discovery import probe_ports
from funker.router.core.takeover import (
    CATALOGUE_QUERY,
    STANDING_QUERY,
    ActiveRouter,
    ControlPort,
    Standby,
    should_step_down,
)
from funker.router.failover import catalogue_cache

log = logging.getLogger(__name__)

#: Interval between a standby's probes of the other routers.
STANDBY_PROBE_INTERVAL_S = 0.25
#: Interval between the active router's probes, and between a standby's copies of the catalogue.
ACTIVE_PROBE_INTERVAL_S = 1.0
#: TCP connect timeout. The node's kernel responds, so a busy router doesn't cause a timeout.
_CONNECT_TIMEOUT_S = 0.3
#: A query without a reply is repeated after this long, because its connection may have broken.
_QUERY_RETRY_INTERVAL_S = 5.0
_READ_BYTES = 2**18


class View(NamedTuple):
    """The result of probing all routers."""

    #: Control port states by address. An empty address stands for unknown routers while DNS is
    #: down.
    ports: dict[str, ControlPort]
    #: This router's address. Empty if the probe didn't reveal it.
    local_address: str = ""
    #: The active routers that have replied since the previous probe.
    active_routers: tuple[ActiveRouter, ...] = ()

    @property
    def active_address(self) -> str:
        """The address of an active router. Empty if the probe found none."""
        by_port = {port: address for address, port in self.ports.items()}
        return by_port.get(ControlPort.RESPONDING) or by_port.get(ControlPort.LISTENING) or ""

    @property
    def ahead(self) -> int:
        """The number of standbys that take precedence over this one."""
        closed = [address for address, port in self.ports.items() if port is ControlPort.CLOSED]
        return sum(address < self.local_address for address in closed)


class OtherRouters:
    """Probes the other routers. Not thread-safe."""

    def __init__(self, keys: RouterKeys | None, find: Callable[[], Collection[str] | None]) -> None:
        """`find` returns the addresses of all routers, or None if the DNS lookup fails."""
        self._keys = keys
        self._find = find
        self._context = new_context()
        self._links: dict[str, _ControlLink] = {}
        self._addresses: Collection[str] | None = None

    def probe(self) -> View:
        """Probe all routers. The reply to a query may only show up in a later probe."""
        resolved = self._find()
        self._addresses = self._addresses if resolved is None else resolved
        # Include routers that were active before, because DNS omits the containers of a node that
        # is too overloaded to announce them.
        addresses = {*(self._addresses or ()), *self._links}
        ports = dict.fromkeys(addresses, ControlPort.SILENT)
        local_address = ""
        active_routers = []
        if self._addresses is None:
            ports[""] = ControlPort.SILENT
        for probe in probe_ports(addresses, CONTROL_PORT, _CONNECT_TIMEOUT_S):
            address = probe.address
            local_address = probe.local_address
            if not probe.is_open:
                ports[address] = ControlPort.CLOSED
                if address in self._links:
                    self._links.pop(address).close()
                continue
            if address not in self._links:
                self._links[address] = _ControlLink(self._context, address, self._keys)
            body = self._links[address].query(STANDING_QUERY)
            ports[address] = ControlPort.LISTENING if body is None else ControlPort.RESPONDING
            if body is not None:
                active_routers.append(_active_router(**json.loads(body)))
        return View(ports, local_address, tuple(active_routers))

    def catalogue(self, address: str) -> bytes:
        """Request the router's last catalogue. Return the reply to an earlier request, if any."""
        return self._links[address].query(CATALOGUE_QUERY) or b""


class _ControlLink:
    """A persistent connection to an active router's control port.

    If each query needed a new handshake, a busy router would never reply in time.
    """

    def __init__(
        self, context: zmq.Context[zmq.Socket[bytes]], address: str, keys: RouterKeys | None
    ) -> None:
        # When each pending query was sent.
        self._sent_at: dict[str, float] = {}
        self._replies: dict[str, bytes] = {}
        self._socket = context.socket(zmq.DEALER)
        enable_curve(self._socket, keys.as_client if keys else None)
        self._socket.connect(f"tcp://{address}:{CONTROL_PORT}")

    def query(self, what: str) -> bytes | None:
        """Send the query unless it is pending. Return a reply that has arrived since, if any."""
        for message in incoming(self._socket):
            if isinstance(message, Reply) and message.number < len(_QUERIES):
                self._sent_at.pop(_QUERIES[message.number], None)
                self._replies[_QUERIES[message.number]] = message.body or b""
        now = time.monotonic()
        if now >= self._sent_at.get(what, float("-inf")) + _QUERY_RETRY_INTERVAL_S:
            self._sent_at[what] = now
            self._socket.send_multipart(encode(Query(number=_QUERIES.index(what), what=what)))
        return self._replies.pop(what, None)

    def close(self) -> None:
        self._socket.close(linger=0)


#: The supported queries. A query's index is its `number` on the wire.
_QUERIES = (STANDING_QUERY, CATALOGUE_QUERY)


def _active_router(epoch: str, told_s: float | None) -> ActiveRouter:
    # Called with the JSON fields of a `standing` reply, so the parameter names are on the wire.
    return ActiveRouter(epoch, float("inf") if told_s is None else told_s)


def all_routers() -> list[str] | None:
    """Return the addresses that the router's name resolves to, or None if the lookup fails."""
    return dns.look_up(ROUTER_NAME)


def stand_by(others: OtherRouters, directory: str, is_stopping: Callable[[], bool]) -> bool:
    """Run as a standby. Return True to take over, or False if the process is stopping.

    The standby caches the active router's catalogue in `directory`.
    """
    standby = Standby()
    copied_at = float("-inf")
    with Forwarder() as forwarder:
        while not is_stopping():
            view = others.probe()
            now = time.monotonic()
            if standby.should_take_over(view.ports.values(), now, ahead=view.ahead):
                return True
            forwarder.forward_to(view.active_address)
            if directory and view.active_address and now >= copied_at + ACTIVE_PROBE_INTERVAL_S:
                copied_at = now
                if catalogue := others.catalogue(view.active_address):
                    catalogue_cache.save(Path(directory), catalogue)
            time.sleep(STANDBY_PROBE_INTERVAL_S)
    return False


def watch_for_split_brain(
    others: OtherRouters,
    standing: Callable[[], tuple[str, float | None]],
    step_down: Callable[[], None],
) -> None:
    """Watch for other active routers in a thread. Call `step_down` if this one should yield."""

    def watch() -> None:
        while True:
            active_routers = others.probe().active_routers
            this = _active_router(*standing())
            if should_step_down(
                this, [other for other in active_routers if other.epoch != this.epoch]
            ):
                break
            time.sleep(ACTIVE_PROBE_INTERVAL_S)
        log.warning("another router is also active, so this one is stepping down")
        step_down()

    threading.Thread(target=watch, name="other-routers", daemon=True).start()


class Forwarder:
    """A TCP proxy to the active router, for clients that connect to an arbitrary router.

    While the active router is unreachable, connections are held open. They are closed once another
    router is active, which makes the clients select again. If they were closed immediately, a
    client would reconnect repeatedly and conclude that the router's key is wrong.

    A caller outside the swarm may do so, because `--publish` opens the port on each router's node.
    """

    def __init__(self, host: str | None = None, port: int = ROUTER_PORT) -> None:
        """If `host` is None, listen on all addresses."""
        self._host = host
        self._port = port
        #: Number of connections that are waiting for an active router.
        self.held = 0
        self._active = ""
        self._changed = asyncio.Event()
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._loop = self._runner.get_loop()
        self._server: asyncio.Server | None = None
        self._thread = threading.Thread(
            target=self._loop.run_forever, name="forwarder", daemon=True
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._server is not None:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join()
            self._server.close()
        self._runner.close()  # closes all connections

    def forward_to(self, active: str) -> None:
        """Set the active router's address, or an empty string if no router is active.

        The first call opens the port, and raises `OSError` if the port is taken.
        """
        if self._server is None:
            reason = f"the router at {active} is active" if active else "another router is starting"
            log.info("%s, so this one is on standby", reason)
            opening = asyncio.start_server(
                self._forward, self._host, self._port, family=socket.AF_INET
            )
            self._server = self._loop.run_until_complete(opening)
            self._thread.start()
        self._loop.call_soon_threadsafe(self._set_active, active)

    def _set_active(self, active: str) -> None:
        if active and active != self._active:
            self._changed.set()
            self._changed = asyncio.Event()
        self._active = active

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        changed = self._changed  # set when a different router becomes active
        with contextlib.closing(writer):
            while not changed.is_set():
                if (upstream := await self._connect()) is not None:
                    upstream_reader, upstream_writer = upstream
                    await asyncio.gather(
                        _copy(reader, upstream_writer), _copy(upstream_reader, writer)
                    )
                    return
                self.held += 1
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(changed.wait(), _CONNECT_TIMEOUT_S)
                self.held -= 1

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter] | None:
        """Connect to the active router. Return None if it is unreachable."""
        with contextlib.suppress(OSError):
            if self._active:
                opening = asyncio.open_connection(self._active, self._port)
                return await asyncio.wait_for(opening, _CONNECT_TIMEOUT_S)
        return None


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while data := await reader.read(_READ_BYTES):
            writer.write(data)
            await writer.drain()
