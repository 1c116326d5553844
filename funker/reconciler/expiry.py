"""Removes expired environments, such as previews."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Sequence

from funker.backends.interfaces.combined import EnvironmentBackend
from funker.backends.models import DeployedFunction
from funker.deploy import deployed_environment
from funker.deploy.deployed_environment import expired
from funker.protocol.errors import FunkerError

log = logging.getLogger(__name__)

#: Seconds before a failed removal is retried.
RETRY_DELAY_S = 60.0


class Expiry:
    """Removes environments in a background thread, since a `cleanup` function may take a minute."""

    def __init__(self, backend: EnvironmentBackend) -> None:
        self._backend = backend
        self._thread = threading.Thread()
        #: The earliest time of the next attempt for each expired environment, by its function
        #: names.
        self._retry_at: dict[frozenset[str], float] = {}

    def observe(self, functions: Sequence[DeployedFunction]) -> None:
        """Start removing one expired environment, unless a removal is running."""
        if self._thread.is_alive():
            return
        labels = [(function.name, function.labels) for function in functions]
        self._retry_at = {
            names: self._retry_at.get(names, 0.0)
            for names in map(frozenset, expired(labels, time.time()))
        }
        # Earliest first, so that slow, failing removals can't starve the other environments.
        names = min(self._retry_at, key=self._retry_at.__getitem__, default=None)
        if names is not None and self._retry_at[names] <= time.monotonic():
            self._thread = threading.Thread(
                target=self._remove, args=(names,), name="funker-expiry", daemon=True
            )
            self._thread.start()

    def _remove(self, names: frozenset[str]) -> None:
        """Remove one environment, after checking that no deploy has renewed it in the meantime."""
        listed = ", ".join(sorted(names))
        try:
            with self._backend.operations.hold("expiry", *names):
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
