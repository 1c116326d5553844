"""Removes environments whose time is over."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Sequence

from funker.backends.base import Backend, DeployedFunction
from funker.project import deployed_environment
from funker.project.deployed_environment import expired
from funker.rpc.errors import FunkerError

log = logging.getLogger(__name__)

#: Seconds until a removal that has failed is tried again.
RETRY_S = 60.0


class Expiry:
    """Works in a thread of its own, because a `cleanup` function may take a minute."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._thread = threading.Thread()

    def see(self, functions: Sequence[DeployedFunction]) -> None:
        labels = [(each.name, each.labels) for each in functions]
        if not self._thread.is_alive() and expired(labels, time.time()):
            self._thread = threading.Thread(target=self._remove, name="funker-expiry", daemon=True)
            self._thread.start()

    def _remove(self) -> None:
        """Remove one environment. Look again first: a deploy may have renewed it."""
        try:
            deployed = self._backend.deployed()
            labels = [(name, spec.labels) for name, spec in deployed.items()]
            for names in expired(labels, time.time())[:1]:
                functions = {name: deployed[name] for name in names}
                for warning in deployed_environment.remove(self._backend, functions):
                    log.warning(warning)
                log.info("removed %s: nobody has deployed them in time", ", ".join(names))
        except FunkerError as error:
            log.warning("an environment stays after its end: %s", error.message)
            time.sleep(RETRY_S)
