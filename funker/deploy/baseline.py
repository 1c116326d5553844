"""Reads the deployed functions before a deploy builds: what it keeps, and what it has seen."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from funker.backends.interfaces.combined import DeployBackend
from funker.deploy.request import DeployRequest, Seen
from funker.deploy.rollback_spec import with_access_limit
from funker.deploy.update import updated_app
from funker.deploy.workers.procfile_workers import other_workers
from funker.names.canaries import canary_of
from funker.project.kept_options import Previous, previous_of
from funker.spec import FunctionSpec
from funker.spec.access import Access
from funker.spec.canary import limited_by_canary
from funker.spec.environments import temporary_owner
from funker.spec.versions import deploy_id_at, version_from_labels


class Reading(NamedTuple):
    previous: dict[str, Previous]
    #: The changes in progress by function. They may replace the settings, so read again later.
    busy: dict[str, str]


class Baseline:
    """What one deploy has read. It may read a function several times while it waits."""

    def __init__(self, backend: DeployBackend) -> None:
        self.backend = backend
        self._started = time.time()
        self._seen: dict[str, Seen] = {}
        #: The functions of the last readings, with the access that applies to them.
        self._specs: dict[str, FunctionSpec] = {}

    def read(self, names: Sequence[str]) -> Reading:
        """Read the functions, and the workers of their Procfiles. Raises `BackendError`."""
        self.backend.require_ready()
        operations = self.backend.operations.unfinished()
        deployed = self.backend.deployed()
        names = [*names, *other_workers(self.backend, deployed, names).known]
        previous = {}
        for name in names:
            spec = deployed.get(name)
            if spec and temporary_owner(spec.labels):  # a deploy replaces that of `funker dev`
                spec = None
            self._seen[name] = Seen(self._seen[name].first if name in self._seen else spec, spec)
            if spec is None:
                self._specs.pop(name, None)
                continue
            # A canary or a killed deploy may have narrowed it. Each query costs a request.
            if Access.of(spec) != Access() and (access := self.backend.access(name)):
                limit = limited_by_canary(access, deployed.get(canary_of(name)))
                spec = with_access_limit(spec, limit)
            self._specs[name] = spec
            previous[name] = previous_of(spec)
        busy = {
            name: str(record)
            for name, record in operations.items()
            if name in names and record.expires and record.priority
        }
        return Reading(previous, busy)

    def completed(self, request: DeployRequest) -> DeployRequest:
        """Return the request with what the deploy has seen, and with an id from its start.

        An update gets its functions, and keeps their commit. Raises like `updated_app`.
        """
        about = replace(request.about, deploy_id=deploy_id_at(self._started))
        if update := request.new_settings:
            request = replace(request, functions=updated_app(update, self._specs))
            if version := version_from_labels(self.backend.find(update.name).labels):
                about = replace(
                    version.about, by=about.by, message=about.message, deploy_id=about.deploy_id
                )
        return replace(request, about=about, started=self._started, seen=self._seen)
