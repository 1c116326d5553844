"""Removes expired environments, such as previews."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator, Sequence
from functools import partial

from funker.backends.controllers import Action, FleetSnapshot
from funker.backends.interfaces.combined import EnvironmentBackend
from funker.deploy import deployed_environment
from funker.deploy.deployed_environment import expired
from funker.protocol.errors import FunkerError

log = logging.getLogger(__name__)

#: Seconds before a failed removal is retried.
RETRY_DELAY_S = 60.0


class Expiry:
    """Removes environments one at a time. A `cleanup` function may take a minute."""

    def __init__(self, backend: EnvironmentBackend) -> None:
        self._backend = backend
        #: The earliest time of the next attempt for each expired environment, by its function
        #: names.
        self._retry_at: dict[frozenset[str], float] = {}

    def reconcile(self, snapshot: FleetSnapshot) -> Iterator[Action]:
        labels = [(function.name, function.labels) for function in snapshot.functions]
        if groups := [*map(frozenset, expired(labels, time.time()))]:
            yield Action("remove an expired environment", partial(self._remove_next, groups))

    def _remove_next(self, groups: Sequence[frozenset[str]]) -> None:
        self._retry_at = {names: self._retry_at.get(names, 0.0) for names in groups}
        # Earliest first, so that slow, failing removals can't starve the other environments.
        names = min(self._retry_at, key=self._retry_at.__getitem__)
        if self._retry_at[names] <= time.monotonic():
            self._remove(names)

    def _remove(self, names: frozenset[str]) -> None:
        """Remove one environment, after checking that no deploy has renewed it in the meantime."""
        listed = ", ".join(sorted(names))
        try:
            with self._backend.operations.lock("expiry", *names):
                deployed = self._backend.deployed()
                labels = [(name, spec.labels) for name, spec in deployed.items()]
                if names in map(frozenset, expired(labels, time.time())):
                    functions = {name: spec for name, spec in deployed.items() if name in names}
                    for warning in deployed_environment.remove(self._backend, functions):
                        log.warning(warning)
                    log.info("removed %s: their environment has expired", listed)
        except FunkerError as error:
            log.warning("can't remove the expired functions %s: %s", listed, error.message)
        finally:
            self._retry_at[names] = time.monotonic() + RETRY_DELAY_S
