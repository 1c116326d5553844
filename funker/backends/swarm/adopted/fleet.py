"""Observes and scales adopted services, for the reconciler.

The engine has events for services, but none for tasks. So services are read after an event, and
tasks are polled: often while they change, once a second while a service is awake, and never while
it sleeps. Traefik's tasks are polled too, because the gateway recognizes it by their addresses.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace

from funker.adoption.labels import ADOPTING_LABELS
from funker.adoption.record import AdoptionRecord
from funker.adoption.service import ServiceDescription
from funker.adoption.settings import Adoption, read_adoptions
from funker.adoption.traefik.instances import Traefik, find_traefiks
from funker.backends.errors import BackendError, Removed
from funker.backends.models import (
    AdoptedAction,
    AdoptedObservation,
    DeployedFunction,
    InspectionRequest,
    Rollback,
    RoutingTraefik,
)
from funker.backends.swarm.adopted import owners
from funker.backends.swarm.adopted.docker_checks import docker_check
from funker.backends.swarm.adopted.inspector import Inspector
from funker.backends.swarm.adopted.leaving import HAND_BACK_LABEL, LeavingServices, owner_s_count
from funker.backends.swarm.adopted.listing import SwarmListing, list_swarm, list_tasks
from funker.backends.swarm.adopted.reader import adopted_function, describe
from funker.backends.swarm.adopted.traefiks import (
    has_hidden_selection,
    missing_setup,
    reported_traefik,
    setups_by_traefik,
)
from funker.backends.swarm.adopted.versions import template_hash
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ImageConfig, Service, ServiceSpec, Task
from funker.backends.swarm.services.adoption_records import ADOPTIONS, OWNERSHIPS
from funker.backends.swarm.services.components import component_of, is_adoptable, is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.ownership import Ownership, follow
from funker.backends.swarm.services.references import image_config
from funker.backends.swarm.services.service_reader import desired_replicas, labels_of
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.volumes.keeper import UNCHECKED, Keeper, needs_keeper
from funker.protocol.upstreams import HealthCheck, ReportedTraefik

#: Interval for the tasks of a service that is changing. It adds to the time of a wake-up.
FAST_POLL_INTERVAL_S = 0.1
#: Interval for the tasks of an awake service. The swarm gives 2 s of notice before it stops a task.
POLL_INTERVAL_S = 1.0
#: Replaces that for a settled service whose tasks matter to no gateway, dependent or volume.
SLOW_POLL_INTERVAL_S = 15.0
#: A service that is stuck, as without a suitable node, is polled fast for only this long.
FAST_POLL_DURATION_S = 30.0
#: Interval for listing services without an event, in case one was missed.
RESYNC_INTERVAL_S = 30.0
#: The swarm acts on a change of a service within this time.
REACTION_TIME_S = 0.5
#: Interval for Traefik's tasks. A new one gets its addresses about a second before it starts.
TRAEFIK_POLL_INTERVAL_S = 2.0


@dataclass(slots=True)
class _Observed:
    service: Service
    adoption: Adoption
    ownership: Ownership
    tasks: list[Task] = field(default_factory=list)
    #: Derived from the fields above. None after they have changed.
    function: DeployedFunction | None = None
    changed_at: float = -math.inf
    #: As in `AdoptedService`.
    traefik_setup: str = ""
    has_hidden_selection: bool = False
    may_have_docker_check: bool = True
    docker_request: HealthCheck | None = None
    #: The time of the change after which those two were read.
    docker_check_of: str = ""
    setups_by_traefik: dict[str, str] = field(default_factory=dict)
    poll_at: float = 0.0
    #: The spec that `scale` has written since the service was listed.
    written: ServiceSpec | None = None


class AdoptedFleet:
    def __init__(
        self,
        engine: Engine,
        event_count: Callable[[], int],
        trusted_traefiks: Collection[str] = (),
        *,
        keeper: Keeper,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """`event_count` returns a number that changes with each event of a service or a node."""
        self._engine = engine
        self._event_count = event_count
        self._keeper = keeper
        self._clock = clock
        self._trusted_traefiks = trusted_traefiks
        self._leaving = LeavingServices()
        self._inspector = Inspector(engine)
        #: By service ID.
        self._records: dict[str, AdoptionRecord] = {}
        #: Why a service's rollback couldn't be finished, or its owner's write be stored, by name.
        self._owner_errors: dict[str, str] = {}
        self._observed: dict[str, _Observed] = {}
        self._listing: SwarmListing | None = None
        #: The event count at the last listing. None after a write, whose event may be late.
        self._listed_count: int | None = None
        self._resync_at = 0.0
        #: The last arguments of `read_adoptions`, which is slow for many services, and its result.
        self._inputs: tuple[list[ServiceDescription], set[str]] = ([], set())
        self._adoptions: dict[str, Adoption] = {}
        self._traefiks: list[Traefik] = []
        self._reported_traefiks: list[ReportedTraefik] = []
        self._poll_traefiks_at = math.inf

    def __contains__(self, name: str) -> bool:
        return name in self._observed

    def by_service_id(self) -> dict[str, DeployedFunction]:
        observed = self._observed.values()
        return {each.service["ID"]: each.function for each in observed if each.function}

    def observe(self, listed: tuple[int, Sequence[Service]] | None = None) -> AdoptedObservation:
        """`listed` has an event count, and all services as of a later time."""
        now = self._clock()
        count, services = listed or (self._event_count(), None)
        # A pass comes a little early, which spares a listing between two passes.
        resync_at = self._resync_at - (RESYNC_INTERVAL_S / 6 if listed else 0.0)
        if count != self._listed_count or now >= resync_at:
            self._list_services(now, services)
            self._listed_count = count
            self._resync_at = now + RESYNC_INTERVAL_S
        self._poll_tasks(now)
        if now >= self._poll_traefiks_at:
            self._poll_traefiks(now)
        poll_at = min([self._poll_traefiks_at, *(each.poll_at for each in self._observed.values())])
        functions = [self._current(observed, now) for observed in self._observed.values()]
        return AdoptedObservation(functions, poll_at - now, self._reported_traefiks)

    def scale(self, name: str, replicas: int) -> None:
        """Set the replica count, unless the service has changed since it was observed."""
        observed = self._observed[name]
        service = observed.service
        self._listed_count = None

        def is_unchanged(latest: Service) -> bool:
            is_own = latest["Spec"] == observed.written and not latest.get("UpdateStatus")
            return is_own or latest["Version"] == service["Version"]

        with self._engine.errors():
            if desired_replicas(service["Spec"]) == 0:
                self._keeper.require_checked(service["Spec"])
            if Services(self._engine).set_replicas_if(service, replicas, is_unchanged):
                observed.written = {
                    **service["Spec"],
                    "Mode": {"Replicated": {"Replicas": replicas}},
                }

    def act(self, name: str, action: AdoptedAction) -> None:
        if name not in self._observed:
            raise Removed(name)
        service = self._observed[name].service
        match action:
            case AdoptionRecord():
                ADOPTIONS.put(SwarmStore(self._engine), action, service["ID"])
                self._records[service["ID"]] = action
            case InspectionRequest():
                self._inspector.request(name, action)
            case Rollback(template=template) if template == template_hash(service["Spec"]):
                self._listed_count = None
                with self._engine.errors():
                    owners.roll_back(self._engine, service, has_failed=True)

    def close(self) -> None:
        self._inspector.close()

    @property
    def _is_in_use(self) -> bool:
        return bool(self._observed or self._trusted_traefiks)

    def _list_services(self, now: float, listed: Sequence[Service] | None) -> None:
        previous_layout = self._listing.layout if self._listing else None
        is_needed = previous_layout is None or previous_layout.ownerships or self._is_in_use
        if not (is_needed or listed is None or any(map(_has_adopting_label, listed))):
            return
        records = ADOPTIONS.all(SwarmStore(self._engine))
        listing = list_swarm(self._engine, previous_layout, listed)
        if self._keep_up_with_owners(listing):  # the autoscaler must not see half of a rollback
            listing = list_swarm(self._engine, listing.layout)
        self._listing = services, layout = listing
        counts = {name: desired_replicas(each["Spec"]) or 0 for name, each in services.items()}
        unrestored = {
            name
            for name, service in services.items()
            if service["ID"] in layout.ownerships
            and counts[name] != owner_s_count(layout.ownership(service).count, counts[name])
        }
        adoptable = [describe(each, layout) for each in services.values() if is_adoptable(each)]
        others = [describe(each, layout) for each in services.values() if not is_adoptable(each)]
        hands_back_all = any(
            component_of(service) and HAND_BACK_LABEL in labels_of(service)
            for service in services.values()
        )
        adoptable = self._leaving.update(
            services, adoptable, now, unrestored=unrestored, hands_back_all=hands_back_all
        )
        inputs = [*adoptable, *others], layout.gateway_networks(services.values())
        if inputs != self._inputs:
            self._inputs = inputs
            self._adoptions = read_adoptions(*inputs)
            self._traefiks = find_traefiks(adoptable)
        for name in self._observed.keys() - self._adoptions.keys():
            self._inspector.forget(name)
        has_new_layout = layout != previous_layout
        self._observed = {
            name: self._updated(
                _Observed(
                    services[name], adoption, layout.ownership(services[name]), changed_at=now
                ),
                has_new_layout=has_new_layout,
            )
            for name, adoption in sorted(self._adoptions.items())
        }
        for observed in self._observed.values():
            networks = layout.network_names(observed.service)
            observed.traefik_setup = missing_setup(self._traefiks, networks)
            observed.has_hidden_selection = has_hidden_selection(self._traefiks, networks)
            labels = labels_of(observed.service)
            observed.setups_by_traefik = setups_by_traefik(self._traefiks, networks, labels)
            self._read_docker_check(observed)
        self._records = records
        # A service that sleeps without its labels may get them back, and has to find its data then.
        needed = {
            service["ID"]
            for name, service in services.items()
            if name in self._observed or not counts[name]
        }
        for id in records.keys() - needed:
            ADOPTIONS.remove(SwarmStore(self._engine), id)
        self._poll_traefiks_at = now

    def _keep_up_with_owners(self, listing: SwarmListing) -> bool:
        """Store the owners' writes, and finish their rollbacks. Return whether there was one."""
        stored = listing.layout.ownerships
        has_written = False
        self._owner_errors = {}
        outdated = set(stored)
        for name, service in listing.services.items():
            if (known := stored.get(service["ID"])) is None:
                continue
            ownership = follow(known, service)
            if is_adopted_service(service) or ownership.is_needed_by(service):
                outdated.remove(service["ID"])
            try:
                if ownership.pending or ownership != known:
                    with self._engine.errors():
                        has_written |= owners.keep_up(self._engine, service)
            except BackendError as error:
                self._owner_errors[name] = error.message
        for id in outdated:
            OWNERSHIPS.remove(SwarmStore(self._engine), id)
        return has_written

    def _read_docker_check(self, observed: _Observed) -> None:
        """Read it again after each change, because its image may have been pulled since."""
        service = observed.service
        if observed.adoption.web is None or observed.docker_check_of == service["UpdatedAt"]:
            return
        image: ImageConfig = {}
        with contextlib.suppress(BackendError), self._engine.errors():
            image = image_config(self._engine, service["Spec"])
        check = docker_check(service, image)
        observed.may_have_docker_check = check.may_exist
        observed.docker_request = check.request
        observed.docker_check_of = service["UpdatedAt"]

    def _poll_traefiks(self, now: float) -> None:
        assert self._listing is not None
        services, layout = self._listing
        traefiks = self._traefiks if self._is_in_use else []
        tasks = list_tasks(self._engine, [services[each.name] for each in traefiks], layout)
        self._reported_traefiks = [
            reported_traefik(
                traefik,
                tasks[services[traefik.name]["ID"]],
                layout,
                is_trusted=traefik.name in self._trusted_traefiks,
            )
            for traefik in traefiks
        ]
        self._poll_traefiks_at = _aligned(now, TRAEFIK_POLL_INTERVAL_S) if traefiks else math.inf

    def _updated(self, new: _Observed, *, has_new_layout: bool) -> _Observed:
        observed = self._observed.get(new.service["Spec"]["Name"])
        if observed is None or observed.service["ID"] != new.service["ID"]:
            return new
        if observed.service != new.service:
            observed.changed_at = new.changed_at
        is_same = (observed.adoption, observed.ownership) == (new.adoption, new.ownership)
        if has_new_layout or not is_same or observed.service != new.service:
            observed.service = new.service
            observed.adoption = new.adoption
            observed.ownership = new.ownership
            observed.function = observed.written = None
            observed.poll_at = new.changed_at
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
        unchecked = UNCHECKED if needs_keeper(observed.service["Spec"]) else None
        unguarded = self._keeper.unguarded.get(function.name, unchecked)
        setups = observed.setups_by_traefik
        adopted = replace(
            function.adopted,
            record=self._records.get(observed.service["ID"], AdoptionRecord()),
            inspection=self._inspector.result(function.name),
            wake_obstacle=function.adopted.wake_obstacle
            or self._keeper.wake_problem(observed.service["Spec"]),
            owner_error=self._owner_errors.get(function.name, ""),
            unguarded=unguarded.message if unguarded else "",
            traefik_setup=observed.traefik_setup,
            has_hidden_selection=observed.has_hidden_selection,
            traefiks=tuple(
                RoutingTraefik(traefik.name, traefik.addresses, setups[traefik.name])
                for traefik in self._reported_traefiks
                if traefik.addresses and traefik.name in setups
            ),
            may_have_docker_check=observed.may_have_docker_check,
            docker_request=observed.docker_request,
        )
        return self._leaving.apply(replace(function, adopted=adopted), now)


def _has_adopting_label(service: Service) -> bool:
    return not labels_of(service).keys().isdisjoint(ADOPTING_LABELS)


def _next_poll_at(function: DeployedFunction, changed_at: float, now: float) -> float:
    assert function.adopted is not None
    tasks = len(function.adopted.tasks)
    is_settled = tasks == function.running == function.wanted and not function.updating
    # Right after a change of the service, the swarm may not have acted on it yet.
    duration_s = REACTION_TIME_S if is_settled else FAST_POLL_DURATION_S
    if now < changed_at + duration_s and not function.has("exiting"):
        interval_s = FAST_POLL_INTERVAL_S
    elif tasks or function.wanted:
        settings = function.adopted.settings
        is_independent = settings.kind == "other" and not settings.has_data
        interval_s = SLOW_POLL_INTERVAL_S if is_settled and is_independent else POLL_INTERVAL_S
    else:
        return math.inf
    return _aligned(now, interval_s)


def _aligned(now: float, interval_s: float) -> float:
    """Return the next multiple of the interval, so that one pass covers all services."""
    return (math.floor(now / interval_s) + 1) * interval_s
