"""Observes and scales adopted services, for the reconciler.

The engine has events for services, but none for tasks. So services are listed after an event, and
tasks are polled: often while they change, once a second while a service is awake, and never while
it sleeps.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from funker.backends.models import AdoptedObservation, DeployedFunction
from funker.backends.swarm.adopted.listing import SwarmListing, list_swarm, list_tasks
from funker.backends.swarm.adopted.reader import adopted_function, describe, is_locked
from funker.backends.swarm.adopted.releases import RELEASE_ALL_LABEL, Releases
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, Task
from funker.backends.swarm.services.components import component_of, is_adoptable
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import labels_of
from funker.spec.adoption.labels import ENABLE
from funker.spec.adoption.service import ServiceDescription
from funker.spec.adoption.settings import Adoption, read_adoptions

#: Interval for the tasks of a service that is changing. It adds to the time of a wake-up.
FAST_POLL_INTERVAL_S = 0.1
#: Interval for the tasks of an awake service. The swarm gives 2 s of notice before it stops a task.
POLL_INTERVAL_S = 1.0
#: A service that is stuck, as without a suitable node, is polled fast for only this long.
FAST_POLL_DURATION_S = 30.0
#: Interval for listing services without an event, in case one was missed.
RESYNC_INTERVAL_S = 30.0
#: The swarm begins an update within this time of a new task template, and only then reports it.
UPDATE_LEAD_S = 2.0


@dataclass(slots=True)
class _Observed:
    service: Service
    adoption: Adoption
    tasks: list[Task] = field(default_factory=list)
    #: Derived from the fields above. None after they have changed.
    function: DeployedFunction | None = None
    changed_at: float = -math.inf
    template_changed_at: float = -math.inf
    poll_at: float = 0.0


class AdoptedFleet:
    def __init__(self, engine: Engine, event_count: Callable[[], int]) -> None:
        """`event_count` returns a number that changes with each event of a service or a node."""
        self._engine = engine
        self._event_count = event_count
        self._releases = Releases()
        self._observed: dict[str, _Observed] = {}
        self._listing: SwarmListing | None = None
        #: The event count at the last listing. None after a write, whose event may be late.
        self._listed_count: int | None = None
        self._resync_at = 0.0
        #: The last arguments of `read_adoptions`, which is slow for many services, and its result.
        self._inputs: tuple[list[ServiceDescription], set[str]] = ([], set())
        self._adoptions: dict[str, Adoption] = {}

    def __contains__(self, name: str) -> bool:
        return name in self._observed

    def observe(self) -> AdoptedObservation:
        now = time.monotonic()
        if (count := self._event_count()) != self._listed_count or now >= self._resync_at:
            self._list_services(now)
            self._listed_count = count
            self._resync_at = now + RESYNC_INTERVAL_S
        self._poll_tasks(now)
        poll_at = min((each.poll_at for each in self._observed.values()), default=math.inf)
        functions = [self._current(observed, now) for observed in self._observed.values()]
        return AdoptedObservation(functions, poll_at - now)

    def scale(self, name: str, replicas: int) -> None:
        """Set the replica count, unless the service has changed since it was observed."""
        service = self._observed[name].service
        self._listed_count = None

        def is_unchanged(latest: Service) -> bool:
            expected = {**service["Spec"], "Mode": None}
            return {**latest["Spec"], "Mode": None} == expected and not is_locked(latest)

        with self._engine.errors():
            Services(self._engine).set_replicas_if(service, replicas, is_unchanged)

    def _list_services(self, now: float) -> None:
        if self._listing is not None and not (self._observed or self._has_labelled_service()):
            return
        previous_layout = self._listing.layout if self._listing else None
        self._listing = services, layout = list_swarm(self._engine, previous_layout)
        adoptable = [describe(each, layout) for each in services.values() if is_adoptable(each)]
        others = [describe(each, layout) for each in services.values() if not is_adoptable(each)]
        releases_all = any(
            component_of(service) and RELEASE_ALL_LABEL in labels_of(service)
            for service in services.values()
        )
        adoptable = self._releases.update(services, adoptable, now, releases_all=releases_all)
        inputs = [*adoptable, *others], layout.gateway_networks(services.values())
        if inputs != self._inputs:
            self._inputs = inputs
            self._adoptions = read_adoptions(*inputs)
        has_new_layout = layout != previous_layout
        self._observed = {
            name: self._updated(services[name], adoption, now, has_new_layout=has_new_layout)
            for name, adoption in sorted(self._adoptions.items())
        }

    def _has_labelled_service(self) -> bool:
        with self._engine.errors():
            return bool(self._engine.api.services(filters={"label": ENABLE}))

    def _updated(
        self, service: Service, adoption: Adoption, now: float, *, has_new_layout: bool
    ) -> _Observed:
        observed = self._observed.get(service["Spec"]["Name"])
        if observed is None or observed.service["ID"] != service["ID"]:
            return _Observed(service, adoption, changed_at=now)
        if observed.service["Spec"]["TaskTemplate"] != service["Spec"]["TaskTemplate"]:
            observed.template_changed_at = now
        if observed.service != service:
            observed.changed_at = now
        if has_new_layout or (observed.service, observed.adoption) != (service, adoption):
            observed.service = service
            observed.adoption = adoption
            observed.function = None
            observed.poll_at = now
        return observed

    def _poll_tasks(self, now: float) -> None:
        assert self._listing is not None
        layout = self._listing.layout
        due = [observed for observed in self._observed.values() if observed.poll_at <= now]
        tasks = list_tasks(self._engine, [observed.service for observed in due], layout)
        for observed in due:
            current = sorted(tasks[observed.service["ID"]], key=lambda task: str(task["ID"]))
            if observed.function is None or current != observed.tasks:
                if current != observed.tasks:
                    observed.changed_at = now
                observed.tasks = current
                observed.function = adopted_function(
                    observed.service, observed.adoption, current, layout
                )
            observed.poll_at = _next_poll_at(observed.function, observed.changed_at, now)

    def _current(self, observed: _Observed, now: float) -> DeployedFunction:
        function = observed.function
        assert function is not None and function.adopted is not None  # noqa: PT018
        if function.wanted and now < observed.template_changed_at + UPDATE_LEAD_S:
            adopted = replace(function.adopted, is_locked=True)
            function = replace(function, updating=True, adopted=adopted)
        return self._releases.apply(function, now)


def _next_poll_at(function: DeployedFunction, changed_at: float, now: float) -> float:
    assert function.adopted is not None
    tasks = len(function.adopted.tasks)
    is_settled = tasks == function.running == function.wanted and not function.updating
    # Right after a change of the service, the swarm may not have acted on it yet.
    duration_s = UPDATE_LEAD_S / 4 if is_settled else FAST_POLL_DURATION_S
    if now < changed_at + duration_s and not function.failing:
        interval_s = FAST_POLL_INTERVAL_S
    elif tasks or function.wanted:
        interval_s = POLL_INTERVAL_S
    else:
        return math.inf
    # Aligned, so that one request covers all services.
    return (math.floor(now / interval_s) + 1) * interval_s
