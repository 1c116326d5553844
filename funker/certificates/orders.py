"""Makes the issuer order and renew certificates, and decides when it may.

The issuer is a Caddy with on-demand TLS, so a handshake makes it order a missing certificate, or
renew one that is due.

Invariant: the issuer only orders right after its node has copied from at least half of the nodes.
So a node that was away, or is cut off, doesn't order what the others already have.

Nor does it order while there is a second issuer, as on a node that has just returned. Challenges
would reach either of them, and a certificate authority allows only a few failed ones.
"""

from __future__ import annotations

import logging
import socket
import time

from funker.certificates import probe
from funker.certificates.replication import Replicator
from funker.util import direct_http

log = logging.getLogger(__name__)

#: For this long after the start, an order needs all nodes: after a restore, one has everything.
STARTUP_S = 60.0
_CONNECT_TIMEOUT_S = 2.0
#: The issuer checks each certificate hourly, and short-lived ones this often in their lifetime.
_CHECKS_PER_LIFETIME = 50
_MAX_CHECK_INTERVAL_S = 3600.0
_TICK_S = 2.0


class Orders:
    """`gateway` is the `HOST:PORT` of the gateway's check of host names."""

    def __init__(
        self, replicator: Replicator, *, node_count: int, gateway: str, issuer: tuple[str, int]
    ) -> None:
        self._replicator = replicator
        self._storage = replicator.storage
        self._node_count = node_count
        self._gateway = gateway
        self._issuer = issuer
        self._needs_all_until = time.monotonic() + STARTUP_S

    def may_order(self, name: str, *, now: float) -> bool:
        """Answer the issuer, which asks before it loads, orders or renews a certificate."""
        if not self._is_in_use(name):
            return False
        reached = len(self._replicator.copy())
        required = self._node_count if now < self._needs_all_until else self._node_count / 2
        if reached < required:
            log.warning("no order for %s: %d of %d nodes respond", name, reached, self._node_count)
            return False
        if self._may_have_several_issuers():
            log.warning("no order for %s until only one issuer is known to run", name)
            return False
        return True

    def obtain(self, name: str) -> str:
        """Return the PEM text for a name that this node's Caddy hasn't found, or ""."""
        if name not in self._storage.served and self._is_in_use(name):
            self._handshake(name)
            self._replicator.copy()
        entry = self._storage.served.get(name)
        return entry.pem if entry else ""

    def renew_forever(self) -> None:
        next_check_at: dict[str, float] = {}
        while True:
            time.sleep(_TICK_S)
            for name, entry in self._storage.served.items():
                if time.monotonic() >= next_check_at.get(name, 0.0):
                    interval_s = (entry.expires_at - entry.issued_at) / _CHECKS_PER_LIFETIME
                    next_check_at[name] = time.monotonic() + min(interval_s, _MAX_CHECK_INTERVAL_S)
                    if self._is_in_use(name):
                        self._handshake(name)

    def _is_in_use(self, name: str) -> bool:
        try:
            direct_http.request(self._gateway, f"/?domain={name}")
        except OSError:
            return False
        return True

    def _may_have_several_issuers(self) -> bool:
        name, port = self._issuer
        try:
            hosts = {*socket.gethostbyname_ex(name)[2]}
        except OSError:
            return True
        # Docker's DNS can keep the address of a task that has ended.
        return len(hosts) > 1 and sum(_is_listening(host, port) for host in hosts) > 1

    def _handshake(self, name: str) -> None:
        try:
            with socket.create_connection(self._issuer, _CONNECT_TIMEOUT_S) as connection:
                probe.handshake(connection, name, probe.ORDER_TIMEOUT_S).close()
        except OSError as error:
            log.warning("the issuer doesn't provide a certificate for %s: %s", name, error)


def _is_listening(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), _CONNECT_TIMEOUT_S).close()
    except OSError:
        return False
    return True
