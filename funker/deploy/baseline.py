"""Reads the deployed functions before a deploy builds: what it keeps, and what it has seen."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from funker.backends.interfaces.combined import DeployBackend
from funker.deploy.request import DeployRequest, Seen
from funker.deploy.rollback_spec import with_access_limit
from funker.names.canaries import canary_of
from funker.project.kept_options import Previous, previous_of
from funker.spec import FunctionSpec
from funker.spec.access import Access
from funker.spec.canary import limited_by_canary
from funker.spec.environments import temporary_owner
from funker.spec.versions import deploy_id_at


class Reading(NamedTuple):
    previous: dict[str, Previous]
    #: The changes in progress by function. They may replace the settings, so read again later.
    busy: dict[str, str]


class Baseline:
    """What one deploy has read. It may read a function several times while it waits."""

    def __init__(self, backend: DeployBackend) -> None:
        self._backend = backend
        self.started = time.time()
        self.seen: dict[str, Seen] = {}
        #: The functions of the last readings, with the access that applies to them.
        self.specs: dict[str, FunctionSpec] = {}

    def read(self, names: Sequence[str]) -> Reading:
        """Raises `BackendError`."""
        self._backend.require_ready()
        operations = self._backend.operations.unfinished()
        deployed = self._backend.deployed()
        previous = {}
        for name in names:
            spec = deployed.get(name)
            if spec and temporary_owner(spec.labels):  # a deploy replaces that of `funker dev`
                spec = None
            self.seen[name] = Seen(self.seen[name].first if name in self.seen else spec, spec)
            if spec is None:
                self.specs.pop(name, None)
                continue
            # A canary or a killed deploy may have narrowed it. Each query costs a request.
            if Access.of(spec) != Access() and (access := self._backend.access(name)):
                limit = limited_by_canary(access, deployed.get(canary_of(name)))
                spec = with_access_limit(spec, limit)
            self.specs[name] = spec
            previous[name] = previous_of(spec)
        busy = {
            name: str(record)
            for name, record in operations.items()
            if name in names and record.expires and record.priority
        }
        return Reading(previous, busy)

    def completed(self, request: DeployRequest) -> DeployRequest:
        """Return the request with what the deploy has seen, and with an id from its start."""
        about = replace(request.about, deploy_id=deploy_id_at(self.started))
        return replace(request, about=about, started=self.started, seen=self.seen)
