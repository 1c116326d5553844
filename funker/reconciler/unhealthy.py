"""Restarts functions whose replicas are all unhealthy, provided that a new replica is healthy.

The router replaces an unhealthy replica only while another one passes its health check. If none
does, the cause may be a database that is down. The preflight of a restart tells the two apart, and
the old replicas serve meanwhile.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterator
from functools import partial

from funker.backends.controllers import Action, FleetSnapshot
from funker.backends.interfaces.replicas import ReplicaManager
from funker.protocol.errors import FunkerError
from funker.util.backoff import Backoff

log = logging.getLogger(__name__)

#: Maximum concurrent restarts. All apps that share a database become unhealthy together.
MAX_CONCURRENT_RESTARTS = 4


class UnhealthyRestarts:
    """Restarts each function in an action of its own, since a preflight may take minutes."""

    def __init__(self, backend: ReplicaManager) -> None:
        self._backend = backend
        self._unhealthy: Collection[str] = ()
        #: Whether each restart that was asked for has ended.
        self._restarts: dict[str, bool] = {}
        self._backoffs: dict[str, Backoff] = {}

    def reconcile(self, snapshot: FleetSnapshot) -> Iterator[Action]:
        now = snapshot.now
        self._unhealthy = unhealthy = snapshot.unhealthy
        for name, has_ended in list(self._restarts.items()):
            if has_ended:
                del self._restarts[name]
                self._backoffs.setdefault(name, Backoff()).record(now)
        self._backoffs = {
            name: backoff
            for name, backoff in self._backoffs.items()
            if name in unhealthy or name in self._restarts or not backoff.is_reset(now)
        }
        due = [
            name
            for name in unhealthy
            if name not in self._restarts and self._backoffs.get(name, Backoff()).allows(now)
        ]
        # First attempts come first, so that functions that keep failing can't starve the others.
        due.sort(key=lambda name: name in self._backoffs)
        for name in due[: MAX_CONCURRENT_RESTARTS - len(self._restarts)]:
            self._restarts[name] = False
        for name in self._restarts:
            yield Action(f"restart {name}", partial(self._restart, name))

    def _restart(self, name: str) -> None:
        extra = {"function": name}
        log.warning("%s: all replicas are unhealthy; trying a new one", name, extra=extra)
        try:
            replicas = self._backend.restart(name, only_if=lambda: name in self._unhealthy)
        except FunkerError as error:
            log.warning("%s isn't restarted: %s", name, error.message, extra=extra)
            return
        finally:
            self._restarts[name] = True
        outcome = "its unhealthy replicas were replaced" if replicas else "no restart is needed now"
        log.info("%s: %s", name, outcome, extra=extra)
