"""Adds the rules for adopted services around the autoscaler. Pure.

Floors keep a service from scaling down. It has one while

- its route isn't known to lead to the gateway, or Traefik may have failed over to its tasks,
- a service that needs it is awake,
- its query has a positive value, or has no value.

A new replica count is held back while

- an update is unfinished, because a write would break its rollback,
- a waking service's companions aren't running, or its last task still has its data,
- the tasks that a scale-down will stop have requests.
"""

from __future__ import annotations

import graphlib
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from funker.backends.models import AdoptedService, DeployedFunction
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.protocol.upstreams import PROVIDER_TIMEOUT_S
from funker.reconciler.adopted.drain import (
    DEFAULT_DRAIN_TIMEOUT_S,
    MARKING_TIMEOUT_S,
    Drain,
    tasks_to_stop,
)
from funker.reconciler.adopted.prometheus import Reading
from funker.reconciler.adopted.report import snapshot_fields
from funker.reconciler.autoscaling.autoscaler import Autoscaler
from funker.reconciler.autoscaling.recommender import NO_FLOOR, Floor
from funker.reconciler.commands import Command, SetReplicas

#: A service starts without its companions if they aren't running after this many seconds.
COMPANION_TIMEOUT_S = 300.0
#: Seconds for which a problem must last to be reported. Until then, it is part of a normal start.
REPORT_AFTER_S = 15.0
#: A Traefik that has been silent for this many seconds has missed a health check of the gateway.
FAILOVER_AFTER_S = 4.0
#: Above any valid maximum. Keeps a huge value of a query from overflowing.
_MAX_REPLICAS = 100_000


@dataclass(slots=True)
class _State:
    function: DeployedFunction
    service: AdoptedService
    status: FunctionStatus = field(default_factory=FunctionStatus)
    #: Whether it has worked through the gateway. Until then, Traefik doesn't get its routes.
    is_verified: bool = False
    #: When a wake-up was first held back. It goes on even if the request gives up meanwhile.
    waking_since: float | None = None
    drain: Drain | None = None
    #: The reported problem.
    problem: str = ""
    #: The current problem without its details, and when it began.
    problem_kind: str = ""
    problem_since: float = 0.0


class Supervisor:
    """Times are seconds on a monotonic clock."""

    def __init__(self, autoscaler: Autoscaler) -> None:
        self._autoscaler = autoscaler
        #: By name. A service comes before those that it needs.
        self._states: dict[str, _State] = {}
        self._dependents: dict[str, list[str]] = {}
        self._provided: Mapping[str, float] = {}
        #: Whether the router is too new to know what Traefik has loaded.
        self._is_router_new = True
        #: The latest reading of each query.
        self.readings: Mapping[str, Reading] = {}
        #: Whether the engine is unreachable, so that the tasks may have changed.
        self.is_stale = False

    def __contains__(self, name: str) -> bool:
        return name in self._states

    @property
    def is_urgent(self) -> bool:
        return any(state.drain or state.waking_since for state in self._states.values())

    def observe(self, functions: Mapping[str, DeployedFunction]) -> None:
        states = {}
        self._dependents = {name: [] for name in functions}
        for name, function in functions.items():
            service = function.adopted
            assert service is not None
            state = self._states.get(name)
            if state is None or state.function.created != function.created:
                state = _State(function, service, is_verified=service.has_slept)
            state.function = function
            state.service = service
            states[name] = state
            for companion in service.settings.companions:
                self._dependents[companion].append(name)
        order = graphlib.TopologicalSorter(self._dependents).static_order()
        self._states = {name: states[name] for name in order}

    def on_status(self, router: RouterStatus, now: float) -> list[str]:
        """Record the reply to a snapshot. Return the services whose problem has changed."""
        self._provided = router.provided
        self._is_router_new = router.uptime_s < PROVIDER_TIMEOUT_S
        changed = []
        for name, state in self._states.items():
            status = state.status = router.functions.get(name, FunctionStatus())
            state.is_verified = state.is_verified or bool(status.free or status.busy)
            problem = next(self._problems(state, now), "")
            if (kind := problem.partition(":")[0]) != state.problem_kind:
                state.problem_kind = kind
                state.problem_since = now
            problem = problem if now >= state.problem_since + REPORT_AFTER_S else ""
            if problem != state.problem:
                state.problem = problem
                changed.append(name)
        return changed

    def problem(self, name: str) -> str:
        return self._states[name].problem if name in self._states else ""

    def snapshot_fields(self, name: str) -> dict[str, Any]:
        """Return what the service's entry in the next snapshot has, unlike a function's."""
        if (state := self._states.get(name)) is None:
            return {}
        if state.drain is not None:
            state.drain.is_announced = True
        return snapshot_fields(
            state.service,
            draining=state.drain.tasks if state.drain else (),
            has_routes=state.is_verified and not state.service.is_withdrawn,
            is_stale=self.is_stale,
        )

    # Floors

    def floors(self, now: float) -> Iterator[tuple[str, Floor]]:
        """Yield each service's floor. It depends on the decisions for the services before it."""
        for name, state in self._states.items():
            if state.function.spec.scale is not None:
                yield name, max(self._floors(state, now), default=NO_FLOOR)

    def _floors(self, state: _State, now: float) -> Iterator[Floor]:
        settings = state.service.settings
        name = state.function.name
        current = self._autoscaler.expected_replicas(name) or 0
        if state.waking_since is not None:
            yield Floor(1, "it is waking")
        if dependent := next(filter(self._is_awake, self._dependents[name]), ""):
            assert settings.scale is not None
            replicas = settings.scale.max if settings.kind == "companion" else 1
            yield Floor(replicas, f"{dependent} needs it")
        if not self._leads_to_gateway(state):
            replicas = min(current, 1) if settings.metric else current
            reason = "its requests may bypass the gateway"
            yield Floor(replicas if self._is_router_new else max(replicas, 1), reason)
        elif self._provided.get(name, 0.0) > FAILOVER_AFTER_S:
            yield Floor(current, "Traefik doesn't reach the gateway")
        if (metric := settings.metric) is not None:
            value = self._reading(metric.query, now).value
            if value is None:
                yield Floor(current, "its query has no value")
            else:
                replicas = math.ceil(round(min(value / metric.target, _MAX_REPLICAS), 6))
                reason = f"its query is {value:.4g}, and its target {metric.target:g} per replica"
                yield Floor(max(replicas, value > 0), reason)

    def _is_awake(self, name: str) -> bool:
        service = self._states[name].service
        return bool(service.tasks or service.must_wake or self._autoscaler.wants_replicas(name))

    def _leads_to_gateway(self, state: _State) -> bool:
        if (web := state.service.settings.web) is None:
            return True  # its policy already allows for that
        return state.is_verified and (web.routes is None or state.function.name in self._provided)

    def _reading(self, query: str, now: float) -> Reading:
        return self.readings.get(query, Reading(problem="Prometheus is slow")).as_of(now)

    def _problems(self, state: _State, now: float) -> Iterator[str]:
        settings = state.service.settings
        policy = state.function.spec.scale
        if state.waking_since is not None and (missing := self._missing_companion(state)):
            yield f"it waits for {missing}, which isn't running"
        if state.status.unready:
            yield f"a task is running, but isn't ready: {state.status.unready}"
        if policy is not None and settings.metric:
            if problem := self._reading(settings.metric.query, now).problem:
                yield f"its query has no value, so it doesn't scale down: {problem}"
            if policy.min:
                return
        is_expected = state.is_verified and not state.service.is_withdrawn
        if is_expected and not self._leads_to_gateway(state):
            yield (
                "Traefik hasn't loaded its routes from the gateway: it stays awake, and outdated "
                "routes get 404. Give Traefik the options that `funker adopt` prints, with a valid "
                "token, and see Traefik's log"
            )

    # Commands

    def filter(self, commands: Sequence[Command], now: float, *, is_fresh: bool) -> list[Command]:
        """Return the commands that may run now.

        `is_fresh` means that they follow the router's reply to the latest snapshot.
        """
        counts = {
            command.name: command
            for command in commands
            if isinstance(command, SetReplicas) and command.name in self._states
        }
        allowed = [
            command
            for command in commands
            if not (isinstance(command, SetReplicas) and command.name in counts)
        ]
        for name, state in self._states.items():
            current = self._autoscaler.desired_replicas(name)
            command = counts.get(name)
            if state.service.must_wake and not current:
                command = SetReplicas(name, 1, "it may no longer sleep")
            replicas = current if command is None or state.service.is_locked else command.replicas
            if replicas >= current:
                self._end_drain(state, current, now)
            if current or state.function.pinned:
                state.waking_since = None
            if command is None or replicas == current:
                continue
            if replicas < current:
                is_allowed = self._is_drained(state, replicas, now, is_fresh=is_fresh)
            else:
                is_allowed = bool(current) or self._may_wake(state, now)
            if is_allowed:
                allowed.append(command)
        return allowed

    def _may_wake(self, state: _State, now: float) -> bool:
        if state.waking_since is None:
            state.waking_since = now
        if state.service.settings.has_data and state.service.tasks:
            return False
        has_waited = now >= state.waking_since + COMPANION_TIMEOUT_S
        return has_waited or not self._missing_companion(state)

    def _missing_companion(self, state: _State) -> str:
        missing = (
            name
            for name in state.service.settings.companions
            if not (self._states[name].function.running and self._autoscaler.desired_replicas(name))
        )
        return next(missing, "")

    def _is_drained(self, state: _State, replicas: int, now: float, *, is_fresh: bool) -> bool:
        """Begin or continue to drain for a scale-down. Return whether it is complete."""
        if (web := state.service.settings.web) is None:
            return True
        tasks = tasks_to_stop(state.service.tasks, replicas)
        drain = state.drain
        if drain is None or drain.tasks != tasks:
            timeout_s = web.timeout_s or DEFAULT_DRAIN_TIMEOUT_S
            drain = state.drain = Drain(tasks, drain.deadline if drain else now + timeout_s)
        may_serve = any(task.id in tasks and task.is_up for task in state.service.tasks)
        is_empty = drain.is_announced and is_fresh and not state.status.draining
        if may_serve and not is_empty and now < drain.deadline:
            return False
        drain.written_at = now
        return True

    def _end_drain(self, state: _State, replicas: int, now: float) -> None:
        """Put drained tasks back into service, unless the swarm has yet to mark those it stops."""
        if (drain := state.drain) is None:
            return
        has_surplus = sum(task.is_wanted for task in state.service.tasks) > replicas
        is_recent = drain.written_at is not None and now < drain.written_at + MARKING_TIMEOUT_S
        if not (has_surplus and is_recent):
            state.drain = None
