"""The deploys of `funker deploy --key`, from their first request until their client has left."""

from __future__ import annotations

import threading
from collections import defaultdict
from typing import NamedTuple

from funker.backends.interfaces.combined import DeployBackend
from funker.reconciler.api.deploy_log import DeployLog
from funker.spec import SpecError
lazy from funker.deploy.baseline import Baseline

#: A key's further deploys displace its oldest ones. Clients don't say when they give up.
MAX_DEPLOYS_PER_KEY = 64


class OpenDeploy(NamedTuple):
    baseline: Baseline
    log: DeployLog


class OpenDeploys:
    """By the caller's name and an id of its choice. Thread-safe."""

    def __init__(self, backend: DeployBackend) -> None:
        self._backend = backend
        self._by_caller: defaultdict[str, dict[str, OpenDeploy]] = defaultdict(dict)
        self._lock = threading.Lock()

    def open(self, caller: str, deploy_id: str) -> OpenDeploy:
        """Return the deploy, which begins now unless it exists."""
        with self._lock:
            deploys = self._by_caller[caller]
            if deploy_id not in deploys:
                deploys[deploy_id] = OpenDeploy(Baseline(self._backend), DeployLog())
                for oldest in [*deploys][:-MAX_DEPLOYS_PER_KEY]:
                    del deploys[oldest]
            return deploys[deploy_id]

    def find(self, caller: str, deploy_id: str) -> OpenDeploy:
        """Raises `SpecError` for an unknown deploy."""
        with self._lock:
            if deploy := self._by_caller[caller].get(deploy_id):
                return deploy
        raise SpecError(
            "id",
            "the controller no longer knows this deploy, probably because it was restarted",
            hint="Deploy again.",
        )
