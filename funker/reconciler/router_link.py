"""The reconciler's connection to the router: sends snapshots and receives metrics.

The router's control socket accepts only the router's own key.

FUNKER_CONTROL          the address of the router's control socket (funker-router:5572)
FUNKER_ROUTER_KEY_FILE  the file with the router's keys (/run/secrets/funker-router-key)
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
from collections.abc import Mapping
from typing import Any

import zmq

from funker.client.transport.event_loop import LoopWatcher
from funker.protocol.connection import Connection
from funker.protocol.errors import FunkerError
from funker.protocol.key_files import CONTROL_PORT, ROUTER_FILE, ROUTER_NAME, Keys, router_keys
from funker.protocol.messages import Demand, Error, Message, Reply, Snapshot

#: Timeout for the reply to a snapshot, in seconds. The router replies within a millisecond, but the
#: DNS lookup and the handshake take longer.
REPLY_TIMEOUT_S = 2.0


class RouterSilent(FunkerError):
    """Raised when the router doesn't reply, or its reply isn't a status."""


class SnapshotRefused(RouterSilent):
    """Raised when the router responds with an error, as to changes that don't fit its catalogue."""


class Link:
    def __init__(self, address: str, keys: Keys | None) -> None:
        """`address` is HOST:PORT, or a ZeroMQ endpoint. `keys` are None in tests only.

        Raises `FunkerError` for a bad address.
        """
        name = b"S" + os.urandom(16)
        self._connection = Connection(address, name=name, keys=keys)
        self._connection.watch(LoopWatcher(self._read))
        self._sequence = itertools.count(1)
        #: The sequence number of the outstanding snapshot, and the future for its reply.
        self._pending: tuple[int, asyncio.Future[dict[str, Any]]] | None = None
        self._demand: dict[str, dict[str, Any]] = {}
        self._has_demand = asyncio.Event()

    async def report(self, body: bytes) -> dict[str, Any]:
        """Send a snapshot and return the router's status. Raises `RouterSilent`. Not reentrant."""
        number = next(self._sequence)
        reply: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._pending = (number, reply)
        self._connection.send(Snapshot(number=number, body=body))
        self._read(self._connection.dealer)
        try:
            async with asyncio.timeout(REPLY_TIMEOUT_S):
                return await reply
        except TimeoutError:
            # The router may have moved to another address. Reconnecting also drops the queued
            # snapshot, which would be stale.
            self._connection.redial()
            raise RouterSilent(
                f"no router responds at {self._connection.address}: it is down, or has another key"
            ) from None
        finally:
            self._pending = None

    async def demand(self) -> dict[str, dict[str, Any]]:
        """Wait until the router reports functions that need replicas, and return their status."""
        await self._has_demand.wait()
        self._has_demand.clear()
        demand = self._demand
        self._demand = {}
        return demand

    def close(self) -> None:
        self._connection.close(linger=0)

    def _read(self, sock: zmq.Socket[bytes]) -> None:
        if sock is self._connection.monitor:
            self._connection.changes()
        for message in self._connection.messages():
            try:
                self._handle_message(message)
            except (ValueError, KeyError, TypeError) as error:
                self._fail_pending(RouterSilent(f"the router's reply can't be read: {error}"))

    def _handle_message(self, message: Message) -> None:
        """Raises `ValueError`, `KeyError` or `TypeError` for a bad status."""
        match message:
            case Reply(number=number, body=body):
                if self._pending is None or number != self._pending[0] or self._pending[1].done():
                    return  # a late reply to an earlier snapshot
                status = json.loads(body or b"")
                if isinstance(status, dict):
                    self._pending[1].set_result(status)
                else:
                    self._fail_pending(RouterSilent("the router's reply isn't a status"))
            case Demand(body=body):
                self._demand |= json.loads(body or b"{}")["functions"]
                self._has_demand.set()
            case Error(message=reason):
                self._fail_pending(SnapshotRefused(f"the router refuses: {reason}"))

    def _fail_pending(self, error: RouterSilent) -> None:
        if self._pending is not None and not self._pending[1].done():
            self._pending[1].set_exception(error)


def open_link(environ: Mapping[str, str] = os.environ) -> Link:
    """Connect to the router named by the environment.

    FUNKER_CONTROL is the router's control socket (default: `funker-router:5572`),
    FUNKER_ROUTER_KEY_FILE the file with its keys. With FUNKER_INSECURE=1, for tests only, there
    are no keys. Raises `FunkerError`.
    """
    address = environ.get("FUNKER_CONTROL") or f"{ROUTER_NAME}:{CONTROL_PORT}"
    return Link(address, router_client_keys(environ))


def router_client_keys(environ: Mapping[str, str]) -> Keys | None:
    """Return the router's own key as client credentials. Raises `FunkerError`."""
    if environ.get("FUNKER_INSECURE") == "1":
        return None
    return router_keys(environ.get("FUNKER_ROUTER_KEY_FILE") or ROUTER_FILE).as_client
