"""Remembers the versions of a stack's function, which `docker stack deploy` replaces at once."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Sequence

from funker.backends.swarm.engine.objects import Service, ServiceSpec, Task
from funker.backends.swarm.services.service_reader import access_of, constraints_of
from funker.backends.swarm.services.tasks import ACTIVE_STATES, revision_of, state_of
from funker.spec.access import Access

#: Service specs to keep: the current one, and one to roll back to.
_MAX_SPECS = 2


def version_of(spec: ServiceSpec) -> str:
    """Return a hash of what a service's replicas run."""
    return _hash(spec["TaskTemplate"].get("ContainerSpec"))


def template_of(spec: ServiceSpec) -> str:
    """Return a hash of a service's task template, without what the reconciler adds to it."""
    template = spec["TaskTemplate"]
    placement = {**(template.get("Placement") or {}), "Constraints": constraints_of(spec)}
    return _hash({**template, "Placement": placement})


def _hash(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()


class StackVersions:
    """The recent specs of one service, and the access that its old replicas allow."""

    def __init__(self, service: Service) -> None:
        #: Service specs by version. The latest version is last.
        self.specs: dict[str, ServiceSpec] = {}
        self._limit: Access | None = None
        if previous := service.get("PreviousSpec"):  # an update may be in progress
            self.specs[version_of(previous)] = previous

    def observe(self, service: Service) -> str:
        """Record the service's spec, and return its version."""
        version = version_of(service["Spec"])
        if self.specs and (latest := next(reversed(self.specs))) != version:
            replaced = access_of({"Spec": self.specs[latest]})
            self._limit = replaced.limited_to(self._limit or replaced)
        self.specs.pop(version, None)
        self.specs[version] = service["Spec"]
        while len(self.specs) > _MAX_SPECS:
            del self.specs[next(iter(self.specs))]
        return version

    def access_limits(
        self, service: Service, fetch_tasks: Callable[[], Sequence[Task]]
    ) -> tuple[Access, ...]:
        """Return the access of replaced versions, if it is narrower and they have replicas."""
        if self._limit is not None and not (
            access_of(service).beyond(self._limit) and _has_old_replicas(service, fetch_tasks())
        ):
            self._limit = None
        return () if self._limit is None else (self._limit,)


def _has_old_replicas(service: Service, tasks: Sequence[Task]) -> bool:
    current = revision_of(service["Spec"]["TaskTemplate"])
    return any(
        state_of(task) in ACTIVE_STATES and revision_of(task["Spec"]) != current for task in tasks
    )
