"""Fetches the dispatch logs of routers that ran on other nodes, from those nodes' anchors.

A router that was killed may restart on any node, while its log (`dispatch_log_file`) stays behind.
"""

from __future__ import annotations

import logging
import socket
import struct
import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress

import zmq

from funker.protocol.anchors.query import ask_anchors
from funker.protocol.connection import new_context
from funker.protocol.key_files import RouterKeys
from funker.protocol.messages import Query
from funker.router.failover.dispatch_log_file import MAX_ROUTER_LOGS, RemoteLog

log = logging.getLogger(__name__)

#: The `what` of the QUERY that requests a dispatch log from an anchor.
DISPATCH_LOG_QUERY = "handouts"
#: How long to wait for an anchor's reply. Timestamps in a fetched log may be early by up to this.
FETCH_TIMEOUT_S = 2.0
#: Delay between two rounds of fetches.
FETCH_INTERVAL_S = 0.1
#: Maximum number of logs waiting to be fetched. Bounded because callers supply the router epochs.
MAX_PENDING_FETCHES = 64
#: The anchor's monotonic clock, which precedes the log in a reply.
CLOCK = struct.Struct("=d")


class RemoteLogFetcher:
    """Queries the anchors from a background thread, so that the router never blocks.

    `address` is `HOST:PORT`, where HOST resolves to all anchors.
    """

    def __init__(self, address: str, keys: RouterKeys | None) -> None:
        host, _, port = address.rpartition(":")
        self._address = (host, int(port))
        self._keys = keys
        self._pending: set[str] = set()
        self._logs: dict[str, RemoteLog] = {}
        self._changed = threading.Condition()
        threading.Thread(target=self._work, name="remote-handouts", daemon=True).start()

    def fetch(self, epoch: str, after: float) -> RemoteLog | None:
        with self._changed:
            remote_log = self._logs.get(epoch)
            if remote_log is not None and remote_log.at >= after:
                return remote_log
            if len(self._pending) < MAX_PENDING_FETCHES:
                self._pending.add(epoch)
                self._changed.notify()
            return None

    def _work(self) -> None:
        context = new_context()
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._pending)
                epochs = self._pending
                self._pending = set()
            for epoch in epochs:
                try:
                    remote_log = self._fetch_log(context, epoch)
                except (zmq.ZMQError, struct.error) as error:  # out of descriptors, for example
                    log.error("can't fetch the dispatch log of router %s: %s", epoch, error)
                    continue
                if remote_log is not None:
                    with self._changed:
                        self._logs.pop(epoch, None)
                        self._logs[epoch] = remote_log
                        while len(self._logs) > MAX_ROUTER_LOGS:
                            del self._logs[next(iter(self._logs))]
            time.sleep(FETCH_INTERVAL_S)

    def _fetch_log(self, context: zmq.Context[zmq.Socket[bytes]], epoch: str) -> RemoteLog | None:
        """Fetch a router's log. Return None if no reachable anchor has it."""
        requested_at = time.monotonic()
        query = Query(number=0, what=DISPATCH_LOG_QUERY, id=epoch)
        body = self._first_reply(context, query)
        if not body:
            return None
        (clock,) = CLOCK.unpack_from(body)
        return RemoteLog(body[CLOCK.size :], requested_at, requested_at - clock)

    def _anchors(self) -> Iterator[str]:
        host, port = self._address
        with suppress(socket.gaierror):
            *_, addresses = socket.gethostbyname_ex(host)
            yield from (f"tcp://{address}:{port}" for address in addresses)

    def _first_reply(self, context: zmq.Context[zmq.Socket[bytes]], query: Query) -> bytes:
        """Query all anchors. Return the first nonempty reply body, or empty bytes if none comes."""
        queries = dict.fromkeys(self._anchors(), query)
        with closing(ask_anchors(context, queries, self._keys, FETCH_TIMEOUT_S)) as replies:
            return next((reply.body for _, reply in replies if reply.body), b"")
