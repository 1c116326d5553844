"""Adds the rules for adopted services around the autoscaler. Pure.

A service sleeps only if Funker has seen that it can. Floors keep it from scaling down while

- its routes aren't known to lead to the gateway, or to be safe without a task (`routes`),
- its version hasn't served (`new_version`), or its container has data (`stored_data`),
- nothing holds its volumes, or it couldn't wake with them,
- a service that needs it is awake,
- its query has a positive value, or has no complete value.

A new replica count is held back while

- an update is paused, or no task of a new version is healthy yet,
- a service could wake on a node without its data. This outranks every reason to wake,
- a waking service's companions aren't running, or its last task still has its data,
- a service that falls asleep has a record that isn't stored,
- the tasks that a scale-down will stop have requests, or haven't been inspected for data.
"""

from __future__ import annotations

import graphlib
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from funker.adoption.labels import NEEDS
from funker.adoption.record import AdoptionRecord
from funker.backends.models import (
    AdoptedService,
    AdoptedTask,
    DeployedFunction,
    InspectedContainer,
    Rollback,
)
from funker.protocol.conditions import OBSTACLES, SHORTAGES, Condition, causes, message_of
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.protocol.upstreams import TRAEFIK_DISCOVERY_S, ProbeResult
from funker.reconciler.adopted import new_version
from funker.reconciler.adopted.drain import (
    DEFAULT_DRAIN_TIMEOUT_S,
    MARKING_TIMEOUT_S,
    MAX_STABLY_SORTED_SLOTS,
    Drain,
    tasks_to_stop,
)
from funker.reconciler.adopted.prometheus import Reading
from funker.reconciler.adopted.report import upstream_field
from funker.reconciler.adopted.routes import Routes, selectors_hash
from funker.reconciler.adopted.starts import Starts
from funker.reconciler.adopted.stored_data import ContainerData
from funker.reconciler.autoscaling.autoscaler import Autoscaler
from funker.reconciler.autoscaling.recommender import NO_FLOOR, Floor
from funker.reconciler.commands import ActOnAdopted, Command, LogMessage, SetReplicas

#: A service starts without its companions if they aren't running after this many seconds.
COMPANION_TIMEOUT_S = 300.0
#: Seconds for which a problem must last to be reported. Until then, it is part of a normal start.
REPORT_AFTER_S = 15.0
#: Seconds of silence after which the gateways count as gone. They query the router every 5 s.
GATEWAY_TIMEOUT_S = 12.0
#: Seconds before a failed action is repeated.
ACTION_RETRY_DELAY_S = 2.0
#: Unreachable tasks are replaced this often in a row. After that, the cause isn't in the task.
MAX_REPLACEMENTS = 3
#: Two restarts of one replica within this many seconds are reported.
RESTARTS_REPORTED_S = 900.0
#: Above any valid maximum. Keeps a huge value of a query from overflowing.
_MAX_REPLICAS = 100_000


@dataclass(slots=True)
class _State:
    function: DeployedFunction
    service: AdoptedService
    routes: Routes
    #: As it should be stored.
    record: AdoptionRecord
    status: FunctionStatus = field(default_factory=FunctionStatus)
    starts: Starts = field(default_factory=Starts)
    data: ContainerData = field(default_factory=ContainerData)
    #: When a wake-up was first held back. It goes on even if the request gives up meanwhile.
    waking_since: float | None = None
    drain: Drain | None = None
    #: Whether a scale-up waits for an update.
    is_growth_held: bool = False
    #: How often unreachable tasks were replaced since one was ready.
    replacements: int = 0
    #: When its last request came.
    used_at: float = -math.inf
    #: Why a rollback was requested. Empty once it has been observed.
    rollback_reason: str = ""
    #: Why the last action has failed, and when to repeat it.
    action_error: str = ""
    retry_at: float = -math.inf
    #: The reported problem.
    problem: str = ""
    #: The topic of the current problem, whose message may change, and when it began.
    problem_topic: str = ""
    problem_since: float = 0.0
    #: What the router was last told about waking it.
    reported: tuple[object, ...] = ()

    @property
    def name(self) -> str:
        return self.function.name

    @property
    def is_scaled(self) -> bool:
        return self.function.spec.scale is not None and not self.function.pinned

    @property
    def is_woken_by_funker(self) -> bool:
        return self.is_scaled or bool(self.service.count_to_restore)

    @property
    def ready_tasks(self) -> list[AdoptedTask]:
        return [task for task in self.service.tasks if self.starts.is_ready(self.service, task)]

    @property
    def volume_problem(self) -> str:
        """Why its running tasks have to stay, for the sake of their volumes."""
        return (
            (self.service.wake_obstacle or self.service.unguarded) if self.function.running else ""
        )

    @property
    def is_recorded(self) -> bool:
        """Whether the stored record is current."""
        return self.record == self.service.record

    @property
    def is_unproven(self) -> bool:
        return self.is_scaled and new_version.is_unproven(self.function, self.record)


class Supervisor:
    """Times are seconds on a monotonic clock."""

    def __init__(self, autoscaler: Autoscaler) -> None:
        self._autoscaler = autoscaler
        #: By name. A service comes before those that it needs.
        self._states: dict[str, _State] = {}
        self._dependents: dict[str, list[str]] = {}
        #: The Unix time of the router's latest status.
        self._unix = 0.0
        #: The IDs of the tasks whose address doesn't respond to the gateway.
        self._silent_tasks = frozenset[str]()
        #: The latest reading of each query.
        self.readings: Mapping[str, Reading] = {}
        #: Whether the engine is unreachable, so that the tasks may have changed.
        self.is_stale = False

    def __contains__(self, name: str) -> bool:
        return name in self._states

    @property
    def is_urgent(self) -> bool:
        return any(
            state.drain or state.waking_since or (state.is_growth_held and state.function.updating)
            for state in self._states.values()
        )

    def observe(self, functions: Mapping[str, DeployedFunction]) -> None:
        states = {}
        self._dependents = {name: [] for name in functions}
        for name, function in functions.items():
            service = function.adopted
            assert service is not None
            state = self._states.get(name)
            if state is None or state.function.created != function.created:
                record = new_version.with_known_version(function, service)
                state = _State(function, service, Routes.of(service), record)
            state.function = function
            state.service = service
            states[name] = state
            for companion in service.settings.companions:
                self._dependents[companion].append(name)
        order = graphlib.TopologicalSorter(self._dependents).static_order()
        self._states = {name: states[name] for name in order}

    def on_status(self, router: RouterStatus, now: float, unix: float) -> list[str]:
        """Record the reply to a snapshot. Return the services that the router needs news of."""
        self._unix = unix
        self._silent_tasks = frozenset(router.unreachable_tasks or ())
        probes = {task: ProbeResult(*fields) for task, fields in (router.probes or {}).items()}
        gateway_age_s = router.uptime_s if router.gateway_age_s is None else router.gateway_age_s
        probing_since = unix - router.uptime_s if gateway_age_s < GATEWAY_TIMEOUT_S else math.inf
        for name, state in self._states.items():
            state.status = router.functions.get(name, FunctionStatus())
            if state.status.last_call_s is not None:
                state.used_at = now - state.status.last_call_s
            self._record_selectors(state, now)
            state.routes.on_status(name, router, now)
            state.routes.check_traefiks(state.service, (router.judged_by or {}).get(name, ()), now)
            state.starts.on_status(state.service, probes, probing_since=probing_since)
            state.data.observe(state.service, now)
            self._record_version(state)
            self._record_start(state)
        changed = []
        for name, state in self._states.items():
            bypass = state.routes.bypass_problem(state.service)
            topic, message = next(self._problems(state, now), ("", ""))
            problem = "; ".join(filter(None, (bypass, message)))
            if (topic := "bypass" if bypass else topic) != state.problem_topic:
                state.problem_topic = topic
                state.problem_since = now
            is_lasting = now >= state.problem_since + REPORT_AFTER_S
            state.problem = problem if is_lasting else state.data.problem
            reported = (state.problem, self._wake_obstacle(state), state.routes.verdict.kind)
            if reported != state.reported:
                state.reported = reported
                changed.append(name)
        return changed

    def on_action_failed(self, name: str, reason: str, now: float) -> None:
        if (state := self._states.get(name)) is not None:
            state.action_error = reason
            state.rollback_reason = ""
            state.retry_at = now + ACTION_RETRY_DELAY_S

    def _record_selectors(self, state: _State, now: float) -> None:
        web = state.service.settings.web
        if web is None or web.routes is None:
            return
        selectors = selectors_hash(web.selectors)
        if state.record.selectors not in ("", selectors) and state.service.has_hidden_selection:
            state.routes.void_verdict(now)
        state.record = state.record._replace(selectors=selectors)

    def _record_version(self, state: _State) -> None:
        function = state.function
        record = state.record
        if not new_version.is_unproven(function, record):
            if reason := state.rollback_reason:
                state.record = record._replace(rolled_back=reason, rollback_id=f"{self._unix:.0f}")
            state.rollback_reason = ""
        elif new_version.has_served(function, state.service, record, state.ready_tasks, self._unix):
            state.record = record._replace(
                served_template=function.template, served_image=function.image, rolled_back=""
            )
            state.rollback_reason = ""

    def _record_start(self, state: _State) -> None:
        function = state.function
        service = state.service
        if service.settings.may_sleep and service.settings.web is not None:
            state.record = state.record._replace(
                started=state.starts.to_store(state.record.started)
            )
        # Without a probe, a task that crashes looks ready for a moment.
        min_age_s = 0.0 if service.settings.web else service.version.monitor_s
        ages_s = (self._unix - task.state_since for task in state.ready_tasks)
        if service.has_finished or any(max(0.0, age_s) >= min_age_s for age_s in ages_s):
            state.replacements = 0
            state.record = state.record._replace(start_failure="")
        elif function.wanted and not (function.has("wake") or state.is_unproven):
            if function.running:
                failure = state.starts.failure(service, self._unix)
            else:
                failure = message_of(function.conditions, *SHORTAGES)
            state.record = state.record._replace(
                start_failure=failure or state.record.start_failure
            )

    # Reports

    def problem(self, name: str) -> str:
        return self._states[name].problem if name in self._states else ""

    def conditions(self, name: str) -> tuple[Condition, ...]:
        """Return what limits the service. Its obstacle takes the place of the backend's `wake`."""
        state = self._states[name]
        return (*causes("advisory", state.problem), *self._wake_obstacle(state))

    def blocker(self, name: str) -> str:
        """Return why the service may not start or get requests, for the sake of data, or ""."""
        state = self._states.get(name)
        if state is None or not state.is_woken_by_funker:
            return ""
        service = state.service
        is_placed = any(task.is_wanted and task.node_id for task in service.tasks)
        is_awake = self._autoscaler.desired_replicas(name) and (is_placed or not service.has_slept)
        if service.wake_obstacle and (not is_awake or self._misplaced_tasks(state)):
            return service.wake_obstacle
        blocked = next(filter(self.blocker, service.settings.companions), "")
        return blocked and f"it needs {blocked}, which could start without its data"

    def _wake_obstacle(self, state: _State) -> tuple[Condition, ...]:
        """Return the first reason why a request would find no working task, if there is one."""
        if not state.is_woken_by_funker:
            return ()
        if problem := self.blocker(state.name) or message_of(state.function.conditions, "wake"):
            return causes("wake", problem)
        if self.is_stale:
            return causes("wake", "the reconciler can't reach the engine")
        if state.is_unproven:
            return causes("wake", new_version.unproven_problem(state.record))
        if failure := state.record.start_failure:
            return causes("failed_wake", f"its last start has failed: {failure}")
        for name in state.service.settings.companions:
            companion = self._states[name]
            if not (companion.is_woken_by_funker or companion.function.wanted):
                hint = f"Start it with `funker scale {name}=1`"
                return causes("wake", f"it needs {name}, which is stopped. {hint}")
            no_node = message_of(companion.function.conditions, "wake")
            problem = no_node or message_of(self._wake_obstacle(companion), *OBSTACLES)
            if problem and not companion.function.running:
                return causes("wake", f"it needs {name}, and {problem}")
        return ()

    def snapshot_fields(self, name: str) -> dict[str, Any]:
        """Return what the service's entry in the next snapshot has, unlike a function's."""
        if (state := self._states.get(name)) is None:
            return {}
        service = state.service
        if state.drain is not None:
            state.drain.is_announced = True
        is_blocked = bool(self.blocker(name))
        # A service that is no longer adopted keeps its routes only while it is about to wake.
        is_withdrawn = service.is_withdrawn or (is_blocked and not state.is_scaled)
        draining = state.drain.tasks if state.drain else frozenset()
        ages_s = (self._unix - task.state_since for task in service.tasks if task.is_running)
        return {
            "adopted": service.summary(),
            "rolled_back": state.record.rolled_back,
            "rollback_id": state.record.rollback_id,
            **upstream_field(
                service,
                leaving=draining | self._misplaced_tasks(state),
                has_routes=state.routes.is_verified and not is_withdrawn,
                verdict=state.routes.verdict.kind,
                is_discovered=any(age_s >= TRAEFIK_DISCOVERY_S for age_s in ages_s),
                is_blocked=is_blocked,
                is_stale=self.is_stale,
            ),
        }

    def _problems(self, state: _State, now: float) -> Iterator[tuple[str, str]]:
        """Yield the topic and the message of each, the most important first."""
        settings = state.service.settings
        policy = state.function.spec.scale
        if state.waking_since is not None and (missing := self._missing_companion(state)):
            yield "companion", f"it waits for {missing}, which isn't running"
        if state.status.unready:
            yield "unready", f"a task is running, but isn't ready: {state.status.unready}"
        if error := state.service.owner_error:
            yield "owner", f"its owner's last change or rollback is incomplete: {error}"
        if self._unix < state.service.version.restarting_since + RESTARTS_REPORTED_S:
            yield "restarts", "its replicas keep restarting. See `docker service ps` for the cause"
        if state.action_error and now < state.retry_at + REPORT_AFTER_S:
            yield "engine", f"the engine refuses a request about it: {state.action_error}"
        if state.data.problem:
            yield "awake", state.data.problem
        if policy is not None and not policy.min and state.volume_problem:
            yield "awake", f"it stays awake: {state.volume_problem}"
        # A companion is meant to run for as long as the services that need it.
        if settings.may_sleep and settings.kind != "companion":
            for name in filter(self._is_awake, self._dependents[state.name]):
                if not self._states[name].service.settings.may_sleep:
                    message = (
                        f"it stays awake: {name} needs it, and never sleeps. Let {name} connect "
                        f"through the proxy instead, and remove its label {NEEDS}"
                    )
                    yield "awake", message
        metric = policy and settings.metric
        if metric and (problem := self._reading(metric.query, now).problem):
            yield "query", f"its query has no complete value, so it doesn't scale down: {problem}"
        is_stopped = policy is None and not state.function.wanted
        if is_stopped or (policy is not None and policy.min and settings.has_own_signal):
            return
        yield from state.routes.problems(state.service)

    # Floors

    def floors(self, now: float) -> Iterator[tuple[str, Floor]]:
        """Yield each service's floor. It depends on the decisions for the services before it."""
        for name, state in self._states.items():
            if state.function.spec.scale is not None:
                yield name, max(self._floors(state, now), default=NO_FLOOR)

    def _floors(self, state: _State, now: float) -> Iterator[Floor]:
        settings = state.service.settings
        current = self._autoscaler.expected_replicas(state.name) or 0
        if state.waking_since is not None:
            yield Floor(1, "it is waking")
        if state.is_unproven:
            yield Floor(1, "its version hasn't served yet")
        if replicas := state.data.min_replicas(now):
            yield Floor(replicas, "a container may have data")
        if current and state.volume_problem:
            yield Floor(1, "its volumes aren't safe during sleep")
        if dependent := next(filter(self._is_awake, self._dependents[state.name]), ""):
            yield Floor(settings.awake_replicas, f"{dependent} needs it")
        yield from state.routes.floors(state.service, current)
        if (metric := settings.metric) is not None:
            value, problem, _ = self._reading(metric.query, now)
            if problem:
                yield Floor(current, "its query has no complete value")
            if value is not None:
                replicas = math.ceil(round(min(value / metric.target, _MAX_REPLICAS), 6))
                reason = f"its query is {value:.4g}, and its target {metric.target:g} per replica"
                yield Floor(max(replicas, value > 0), reason)

    def _is_awake(self, name: str) -> bool:
        service = self._states[name].service
        is_waking = service.count_to_restore or self._autoscaler.wants_replicas(name)
        return bool(service.tasks or (is_waking and not self.blocker(name)))

    def _reading(self, query: str, now: float) -> Reading:
        return self.readings.get(query, Reading(problem="Prometheus is slow")).as_of(now)

    # Commands

    def filter(self, commands: Sequence[Command], now: float, *, is_fresh: bool) -> list[Command]:
        """Return the commands that may run now, and those that the services need first.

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
            allowed += self._scale(state, counts.get(name), now, is_fresh=is_fresh)
            allowed += self._actions(state, now)
        return allowed

    def _scale(
        self, state: _State, command: SetReplicas | None, now: float, *, is_fresh: bool
    ) -> list[Command]:
        name = state.name
        current = self._autoscaler.desired_replicas(name)
        if current and self._misplaced_tasks(state):
            return [SetReplicas(name, 0, "it has started on a node without its data")]
        if (restored := state.service.count_to_restore) is not None:
            command = SetReplicas(name, restored, "Funker no longer scales it")
        state.is_growth_held = False
        if self._is_locked(state) or (not current and self.blocker(name)):
            state.is_growth_held = bool(command and 0 < current < command.replicas)
            command = None
            state.waking_since = None
        replacement = self._replacement(state, current)
        command = replacement or (command and _next_step(command, state, current, now))
        replicas = current if command is None else command.replicas
        if replicas >= current:
            self._end_drain(state, current, now)
            state.data.cancel()
        if current or state.function.pinned:
            state.waking_since = None
        if command is None or replicas == current:
            return []
        if replicas > current:
            return [command] if current or self._may_wake(state, now) else []
        if replacement is not None and state.is_recorded:
            state.replacements += 1
            return [LogMessage(f"{name}: replacing a task: {command.reason}", name), command]
        if not self._may_scale_down(state, replicas, now, is_fresh=is_fresh):
            return []
        if state.drain is not None:
            state.drain.written_at = now
        return [command]

    def _is_locked(self, state: _State) -> bool:
        """Whether a write would resume a paused update, or spread a version that may not work."""
        function = state.function
        is_new = function.updating or (state.is_unproven and state.record.served_template)
        if not (is_new and function.wanted):
            return state.service.is_paused
        is_healthy = new_version.has_healthy_task(
            function, state.service, state.ready_tasks, self._unix
        )
        return state.service.is_paused or not is_healthy

    def _may_scale_down(self, state: _State, replicas: int, now: float, *, is_fresh: bool) -> bool:
        """Drain and inspect the tasks that would stop. Return whether both are complete."""
        tasks = tasks_to_stop(state.service.tasks, replicas)
        if not state.is_scaled:  # the count is the owner's, as with `docker service scale`
            return self._is_drained(state, tasks, now, is_fresh=is_fresh)
        if not replicas:
            # They stay in service during the inspection, because no other task takes requests.
            return (
                self._has_no_data(state, tasks, state.used_at, now)
                and state.is_recorded
                and self._is_drained(state, tasks, now, is_fresh=is_fresh)
            )
        if state.service.settings.web and (state.drain is None or state.drain.tasks != tasks):
            state.data.cancel()
        # Drained tasks get no more requests, so those of the other tasks void no inspection.
        is_drained = self._is_drained(state, tasks, now, is_fresh=is_fresh)
        return is_drained and self._has_no_data(state, tasks, -math.inf, now)

    def _actions(self, state: _State, now: float) -> Iterator[Command]:
        """Yield the commands to inspect it, store its record, and roll it back."""
        if now < state.retry_at:
            return
        if (request := state.data.take_request()) is not None:
            yield ActOnAdopted(state.name, request)
        if not state.is_recorded:
            yield ActOnAdopted(state.name, state.record)
        companions = [self._states[name].service for name in state.service.settings.companions]
        if state.is_unproven and (
            reason := new_version.rollback_reason(
                state.function, state.service, state.record, companions
            )
        ):
            state.rollback_reason = reason
            yield ActOnAdopted(state.name, Rollback(state.function.template))

    def _misplaced_tasks(self, state: _State) -> frozenset[str]:
        """Return the IDs of the tasks, if all have started without their data."""
        service = state.service
        placed = [task for task in service.tasks if task.is_wanted and task.node_id]
        is_misplaced = state.is_scaled and {task.node_id for task in placed} <= service.wrong_nodes
        return frozenset(task.id for task in placed if is_misplaced)

    def _replacement(self, state: _State, current: int) -> SetReplicas | None:
        """Return the scale-down that stops only the tasks without a network, if there are any."""
        service = state.service
        unreachable = state.starts.unreachable(service, self._silent_tasks, self._unix)
        # A task that Traefik reaches directly may have data, although the gateway can't reach it.
        gets_no_requests = (
            state.routes.lead_to_gateway(service) and not state.routes.has_failed_over
        )
        may_write = (
            state.is_scaled and not self._is_locked(state) and state.replacements < MAX_REPLACEMENTS
        )
        replicas = current - len(unreachable)
        if not (unreachable and gets_no_requests and may_write) or replicas < 0:
            return None
        if service.wake_obstacle or tasks_to_stop(service.tasks, replicas) != unreachable:
            return None
        return SetReplicas(state.name, replicas, "the gateway has never reached its address")

    def _has_no_data(
        self, state: _State, task_ids: frozenset[str], used_at: float, now: float
    ) -> bool:
        tasks = [task for task in state.service.tasks if task.id in task_ids and task.is_up]
        if not all(task.container_id for task in tasks):
            return False
        containers = [
            InspectedContainer(
                task.container_id,
                task.node_id,
                state.starts.ended_at(task),
                state.starts.was_missed(state.service, task),
            )
            for task in tasks
        ]
        return state.data.may_remove(state.service, containers, used_at, now)

    def _may_wake(self, state: _State, now: float) -> bool:
        if state.waking_since is None:
            state.waking_since = now
        # The removal of an unreachable task could take the network from its successor, too.
        if state.service.tasks and (state.service.settings.has_data or state.replacements):
            return False
        has_waited = now >= state.waking_since + COMPANION_TIMEOUT_S
        return has_waited or not self._missing_companion(state)

    def _missing_companion(self, state: _State) -> str:
        for name in state.service.settings.companions:
            companion = self._states[name]
            is_up = companion.function.running or companion.service.has_finished
            if not (is_up and self._autoscaler.desired_replicas(name)):
                return name
        return ""

    def _is_drained(
        self, state: _State, tasks: frozenset[str], now: float, *, is_fresh: bool
    ) -> bool:
        """Begin or continue to drain the tasks. Return whether that is complete."""
        if (web := state.service.settings.web) is None:
            return True
        drain = state.drain
        if drain is None or drain.tasks != tasks:
            timeout_s = web.timeout_s or DEFAULT_DRAIN_TIMEOUT_S
            drain = state.drain = Drain(tasks, drain.deadline if drain else now + timeout_s)
        may_serve = any(task.id in tasks and task.is_up for task in state.service.tasks)
        is_empty = drain.is_announced and is_fresh and not state.status.draining
        return is_empty or not may_serve or now >= drain.deadline

    def _end_drain(self, state: _State, replicas: int, now: float) -> None:
        """Put drained tasks back into service, unless the swarm has yet to mark those it stops."""
        if (drain := state.drain) is None:
            return
        has_surplus = sum(task.is_wanted for task in state.service.tasks) > replicas
        is_recent = drain.written_at is not None and now < drain.written_at + MARKING_TIMEOUT_S
        if not (has_surplus and is_recent):
            state.drain = None


def _next_step(command: SetReplicas, state: _State, current: int, now: float) -> SetReplicas:
    """Return the part of a scale-down that may come first."""
    # The autoscaler's floors end at the service's maximum.
    replicas = max(command.replicas, min(current, state.data.min_replicas(now)))
    slots = {task.slot for task in state.service.tasks if task.is_wanted}
    # In one step from many replicas, all might drain.
    if replicas and len(slots) > MAX_STABLY_SORTED_SLOTS:
        replicas = max(replicas, min(current, MAX_STABLY_SORTED_SLOTS))
    return replace(command, replicas=replicas)
