"""Scales all functions that have a scaling policy. Pure.

`recommender` computes the replica count for one function. The autoscaler tracks these counts, and
divides the engine's capacity for starting replicas among the functions that scale up. It logs count
changes (rate-limited), limits that keep calls queued, and manual changes that it overrides.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from funker.backends.models import DeployedFunction
from funker.protocol.conditions import message_of
from funker.protocol.defaults import DEFAULT_SHARED_SLOTS
from funker.protocol.status import FunctionStatus
from funker.reconciler.autoscaling.recommender import (
    NO_FLOOR,
    START_SATURATION_RATIO,
    Floor,
    ScaleDecision,
    ScaleHistory,
    Stats,
    decide,
)
from funker.reconciler.commands import Command, LogMessage, SetReplicas
from funker.spec.function import FunctionSettings
from funker.spec.labels import PINNED_LABEL
from funker.spec.policies.cpu_target import idle_cores
from funker.spec.policies.scale_policy import STARTS_PER_CORE
from funker.spec.versions import version_number_of

#: Minimum seconds between log messages about a replica count that changes in the same direction.
SCALE_LOG_INTERVAL_S = 10.0
#: Seconds without a manual change of the replica count before the next one is logged again.
MANUAL_CHANGE_LOG_INTERVAL_S = 60.0
#: Seconds for which a limit must have been absent before its saturation warning is logged again.
SATURATION_LOG_INTERVAL_S = 600.0
#: Seconds without a working replica after which a function counts as failing. A one-shot replica is
#: briefly absent after each call.
FAILING_AFTER_S = 5.0
#: Initial delay before retrying a failed scaling operation, in seconds. Doubles with each failure.
RETRY_DELAY_S = 1.0
#: Upper bound of that exponential backoff, in seconds.
MAX_RETRY_DELAY_S = 60.0
#: Replaces that bound while calls wait for the first replica, because they would time out.
MAX_WAKE_RETRY_DELAY_S = 2.0
#: Maximum seconds for which a rollout may wait for its first replica. A deploy times out by then.
FIRST_REPLICA_TIMEOUT_S = 300.0
#: Maximum seconds for which the router still lists an idle replica after a scale to zero.
STOPPING_REPLICA_TIMEOUT_S = 10.0
#: The idle time during `funker sleep`. It outlasts the reconciler's delay in noticing that the
#: command has ended, so that the next wake-up gets the usual idle time.
REQUESTED_IDLE_S = 3.0
#: With fewer occupied replicas on average, more slots would save too little to advise them.
MIN_LOAD_FOR_SLOTS_ADVICE = 4
#: A shorter start of a call's process is mostly Funker's own work, or that of Node.js.
MIN_IMPORT_FOR_PRELOAD_ADVICE_S = 0.1


class Autoscaler:
    def __init__(self) -> None:
        self._states: dict[str, _ScaleState] = {}
        #: The functions that take part in decisions. See `restrict_to`.
        self._active: dict[str, _ScaleState] = {}

    @property
    def has_queued_calls(self) -> bool:
        """Whether any autoscaled function has queued calls."""
        return any(state.is_autoscaled and state.status.queued for state in self._active.values())

    def observe(self, function: DeployedFunction, now: float) -> list[Command]:
        state = self._states.get(function.name)
        if state is None:
            state = _ScaleState(function, ScaleHistory(since=now))
            self._states[function.name] = self._active[function.name] = state
            return []
        self._active[function.name] = state
        return state.observe(function, now)

    def is_asleep(self, name: str) -> bool:
        """Whether the function stays at zero replicas until it is called or changed."""
        state = self._states[name]
        history = state.history
        has_replicas = state.function.wanted or state.applied_replicas or state.target_replicas
        is_backing_off = state.scale_error or history.is_suspended or history.is_probing
        return not (has_replicas or state.logged_replicas or is_backing_off or history.limit)

    def restrict_to(self, names: Iterable[str]) -> None:
        """Skip all other functions, which must be asleep, until they are reported again."""
        self._active = {name: self._states[name] for name in names}

    def expected_replicas(self, name: str) -> int | None:
        """Return the count that the autoscaler set. None if the function isn't autoscaled."""
        state = self._states.get(name)
        return state.applied_replicas if state is not None and state.is_autoscaled else None

    def desired_replicas(self, name: str) -> int:
        """Return the function's desired replica count, whether or not it is autoscaled."""
        return self._states[name].function.wanted

    def wants_replicas(self, name: str) -> bool:
        """Whether the function is to have replicas, now or after the next command."""
        state = self._states[name]
        return bool(state.function.wanted or (state.is_autoscaled and state.target_replicas))

    def forget(self, name: str) -> None:
        del self._states[name]
        self._active.pop(name, None)

    def request_sleep(self, names: Container[str]) -> None:
        """Shorten the idle time of these functions, and restore that of the others."""
        for name, state in self._active.items():
            state.is_sleep_requested = name in names

    def on_new_router(self, now: float) -> None:
        """Restart the idle timers, since a new router has no record of earlier calls."""
        for state in self._states.values():
            state.history.since = now

    def on_status(
        self,
        functions: Mapping[str, FunctionStatus],
        now: float,
        floors: Iterable[tuple[str, Floor]] = (),
    ) -> list[Command]:
        """Record the router's metrics for these functions, and return the resulting commands.

        `floors` is consumed one at a time, after the decisions that the metrics lead to.
        """
        names = sorted(name for name in functions if name in self._states)
        for name in names:
            self._active[name] = self._states[name]
            self._states[name].on_status(functions[name], now)
        capacities = start_capacity({name: state.stats() for name, state in self._active.items()})
        for name in names:
            state = self._states[name]
            if state.is_autoscaled:
                state.decide(capacities[name], now)
        capacity = max(capacities.values(), default=0)
        for name, floor in floors:
            state = self._states[name]
            if floor != state.floor:
                state.floor = floor
                self._active[name] = state
                if state.is_autoscaled:
                    state.decide(capacities.get(name, capacity), now)
        self._divide_start_capacity(capacity)
        return [
            command
            for _, state in sorted(self._active.items())
            for command in state.next_commands(now)
        ]

    def on_scaled(self, name: str, replicas: int, now: float) -> None:
        if (state := self._states.get(name)) is not None:
            state.on_scaled(replicas, now)

    def on_scale_failed(self, name: str, reason: str, now: float) -> None:
        if (state := self._states.get(name)) is not None:
            state.on_scale_failed(reason, now)

    def problem(self, name: str) -> str:
        """Return why scaling fails, or why the function is in crash backoff. Empty if neither."""
        state = self._states[name]
        if state.is_autoscaled and (state.history.is_suspended or state.history.is_probing):
            return (
                state.scale_error
                or "its replicas exit before they are ready: retrying with backoff"
            )
        return state.scale_error

    def hint(self, name: str) -> str:
        """Return a performance hint that the saturation message doesn't give, or ""."""
        state = self._states[name]
        limit = state.decision.limit if state.decision is not None else ""
        stats = state.stats()
        start_hint = churn_hint(stats) or preload_hint(state.function.spec, state.status)
        return "" if limit == "engine" else start_hint or ("" if limit else slots_hint(stats))

    def report(self, name: str, now: float, unix: float) -> dict[str, Any] | None:
        """Return the `scaling` field of the function's status. None if it has no scaling policy.

        `unix` is the wall-clock time, in seconds since the epoch.
        """
        return self._states[name].report(now, unix)

    def _divide_start_capacity(self, capacity: int) -> None:
        """Divide the start capacity among the functions that are scaling up."""
        growths = {
            name: ScaleUp(
                state.target_replicas - state.applied_replicas,
                state.stats().starting,
                not state.applied_replicas,
            )
            for name, state in self._active.items()
            if state.is_autoscaled and state.target_replicas > state.applied_replicas
        }
        if len(growths) < 2:
            return
        for name, allocated in allocate_starts(growths, capacity).items():
            self._states[name].target_replicas = self._states[name].applied_replicas + allocated


@dataclass(slots=True)
class _ScaleState:
    """The autoscaler's state for one function. Times are seconds on a monotonic clock."""

    function: DeployedFunction
    history: ScaleHistory
    #: The latest status from the router.
    status: FunctionStatus = field(default_factory=FunctionStatus)
    #: The replica count that was last applied or accepted.
    applied_replicas: int = 0
    #: The replica count to apply next.
    target_replicas: int = 0
    decision: ScaleDecision | None = None
    floor: Floor = NO_FLOOR
    is_sleep_requested: bool = False
    #: Why the replica count last changed.
    reason: str = ""
    changed_at: float = 0.0
    #: When a replica was last seen working.
    served_at: float = 0.0
    #: When the router's latest status arrived.
    status_at: float = 0.0
    #: Deadline for a rollout's first replica. Cleared as soon as a replica works or fails.
    first_replica_deadline: float = 0.0
    #: Until when the router's status may describe a replica that is stopping after a scale to zero.
    #: Cleared as soon as the status has no replica.
    stopping_until: float = 0.0
    #: Why the last scaling operation failed. Empty if it succeeded.
    scale_error: str = ""
    retry_delay_s: float = 0.0
    retry_at: float = 0.0
    #: The replica count in the last log message. The next three fields describe that message too.
    logged_replicas: int = 0
    logged_at: float = float("-inf")
    logged_scale_up: bool = True
    logged_failing: bool = False
    #: When each limit was last in effect, to suppress repeated saturation warnings.
    limit_seen_at: dict[str, float] = field(default_factory=dict)
    #: When the replica count was last changed manually.
    manual_change_at: float = float("-inf")

    def __post_init__(self) -> None:
        self.accept_count(self.function, self.history.since)
        self.changed_at = self.served_at = self.history.since
        self.first_replica_deadline = self.history.since + FIRST_REPLICA_TIMEOUT_S

    @property
    def is_autoscaled(self) -> bool:
        # The router has no metrics on the calls or replicas of an unrouted function.
        return (
            self.function.spec.scale is not None
            and not self.function.pinned
            and self.function.routed
        )

    def accept_count(self, function: DeployedFunction, now: float) -> None:
        """Accept the function's current replica count as if the autoscaler had just chosen it."""
        self.history.targets.record(function.wanted, now)
        self.applied_replicas = self.target_replicas = self.logged_replicas = function.wanted
        self.decision = None
        self.reason = ""

    def observe(self, function: DeployedFunction, now: float) -> list[Command]:
        previous = self.function
        self.function = function
        was_scaled = previous.spec.scale is not None and not previous.pinned
        if _deploy_fingerprint(function) != _deploy_fingerprint(previous):
            self.history.since = self.served_at = now
            self.first_replica_deadline = now + FIRST_REPLICA_TIMEOUT_S
            self.history.reset_backoff()
            # The stop before a new version may have been too brief to be observed.
            was_stopped = not self.applied_replicas or function.spec.stops_first
            if was_stopped and (self.status.free or self.status.busy):
                self.stopping_until = now + STOPPING_REPLICA_TIMEOUT_S
        if function.wanted == self.applied_replicas:
            return []
        if not (was_scaled and self.is_autoscaled):
            self.accept_count(function, now)
            return []
        if _is_count_deliberate(function, previous):
            self.accept_count(function, now)
            self.history.since = now
            return []
        was_logged = now < self.manual_change_at + MANUAL_CHANGE_LOG_INTERVAL_S
        self.manual_change_at = now
        if was_logged:
            return []
        name = function.name
        manual_count = function.wanted
        pin = f"`funker scale {name}={manual_count}`"
        if function.adopted:
            pin = f"The label {PINNED_LABEL}=true"
        return [
            LogMessage(
                f"{name}: its number of replicas was set to {manual_count}, but the autoscaler "
                f"decides: back to {self.applied_replicas}. {pin} pins a number",
                name,
            )
        ]

    def on_status(self, status: FunctionStatus, now: float) -> None:
        # Calls also finish, with an error, while the handler fails to load. Those don't count.
        has_finished_calls = status.calls != self.status.calls and not status.failing
        if is_serving := self._ready_replicas(status) or status.inflight or has_finished_calls:
            self.served_at = now
        if not is_serving:
            self.stopping_until = 0.0
        # A replica that is stopping proves nothing about a version that has just been deployed.
        has_new_replica = is_serving and now >= self.stopping_until
        if (
            has_new_replica
            or status.failing
            or self.function.has("exiting")
            or not self.applied_replicas
        ):
            self.first_replica_deadline = 0.0
        self.status = status
        self.status_at = now

    def _ready_replicas(self, status: FunctionStatus) -> int:
        """Count the router's replicas. It doesn't get those of every adopted service."""
        joined = status.free + status.busy
        return max(joined, self.function.running) if self.function.adopted else joined

    def stats(self, capacity: int = 0) -> Stats:
        status = self.status
        function = self.function
        is_stalled = self.status_at - self.served_at >= FAILING_AFTER_S
        uncontended_s, cpu_share = _cpu_profile(function, status)
        return Stats(
            wanted=self.applied_replicas if self.is_autoscaled else function.wanted,
            ready=self._ready_replicas(status) if function.routed else function.running,
            waiting=status.queued,
            waiting_s=status.waiting_s,
            cold_backlog=status.cold_backlog,
            inflight=status.inflight,
            running_s=status.running_s,
            overdue=status.overdue,
            arrivals=status.arrivals,
            arrivals_fast=status.arrivals_fast,
            service_s=status.service_s,
            uncontended_s=uncontended_s,
            cpu_share=cpu_share,
            start_s=status.start_s,
            recycle_s=status.recycle_s,
            last_call_s=status.last_call_s,
            slots=_planned_slots(function, status),
            one_shot=function.spec.isolation == "container",
            imports_per_call=function.spec.imports_per_call,
            uses_reservations=status.visits,
            adopted=function.adopted is not None,
            has_local_data=function.has_local_data,
            calls=function.spec.calls,
            failing=is_stalled and bool(status.failing or function.has("exiting")),
            # An adopted service's own restart policy has the delay between attempts.
            exiting=is_stalled
            and function.has("exiting")
            and not (status.failing or function.adopted),
            updating=function.updating or self.status_at < self.first_replica_deadline,
            awaits_replacement=status.awaits_replacement,
            cores=max(1, function.cores),
            cores_per_call=status.recent.cores or 0.0,
            start_problem=self._start_problem(),
            start_capacity=capacity,
            floor=self.floor,
        )

    def _start_problem(self) -> str:
        function = self.function
        is_short = function.running < function.wanted
        return message_of(function.conditions, "missing") if is_short else ""

    def decide(self, capacity: int, now: float) -> None:
        policy = self.function.spec.scale
        assert policy is not None
        if self.is_sleep_requested:
            policy = policy.model_copy(update={"idle": min(policy.idle, REQUESTED_IDLE_S)})
        previous = self.decision
        self.decision = decide(self.stats(capacity), policy, self.history, now)
        self.target_replicas = self.decision.wanted
        # One floor may have replaced another.
        has_new_reason = previous is not None and (
            previous.cause != self.decision.cause or previous.cause == "floor"
        )
        if previous is None or (has_new_reason and self.target_replicas == self.applied_replicas):
            self.reason = self.decision.reason

    def next_commands(self, now: float) -> list[Command]:
        if not self.is_autoscaled or self.decision is None:
            return []
        commands: list[Command] = []
        if self.target_replicas != self.function.wanted and now >= self.retry_at:
            commands.append(
                SetReplicas(self.function.name, self.target_replicas, self.decision.reason)
            )
        is_scale_up = self.applied_replicas > self.logged_replicas
        is_due = is_scale_up != self.logged_scale_up or now >= self.logged_at + SCALE_LOG_INTERVAL_S
        # Don't log each retry of a failing function with a single replica.
        is_noteworthy = self.decision.cause != "failing" or not self.logged_failing
        if self.applied_replicas != self.logged_replicas and is_due and is_noteworthy:
            self.logged_failing = self.decision.cause == "failing"
            commands.append(
                LogMessage(
                    f"{self.function.name}: {self.logged_replicas} → "
                    f"{self.applied_replicas} replicas: {self.reason}",
                    self.function.name,
                )
            )
            self.logged_replicas = self.applied_replicas
            self.logged_at = now
            self.logged_scale_up = is_scale_up
        limit = self.decision.limit
        if (
            limit
            and now >= self.limit_seen_at.get(limit, float("-inf")) + SATURATION_LOG_INTERVAL_S
        ):
            saturated = f"{self.function.name} is saturated: {self.decision.saturated}"
            commands.append(LogMessage(saturated, self.function.name))
        if limit:
            self.limit_seen_at[limit] = now
        return commands

    def on_scaled(self, replicas: int, now: float) -> None:
        self.function = dataclasses.replace(self.function, wanted=replicas)
        if replicas != self.applied_replicas:
            self.applied_replicas = replicas
            self.changed_at = now
            self.reason = self.decision.reason if self.decision else ""
        self.scale_error = ""
        self.retry_delay_s = 0.0

    def on_scale_failed(self, reason: str, now: float) -> None:
        self.scale_error = f"its number of replicas can't be set: {reason}"
        is_waking = self.status.queued and not self.applied_replicas
        max_delay_s = MAX_WAKE_RETRY_DELAY_S if is_waking else MAX_RETRY_DELAY_S
        self.retry_delay_s = min(max(RETRY_DELAY_S, 2 * self.retry_delay_s), max_delay_s)
        self.retry_at = now + self.retry_delay_s

    def report(self, now: float, unix: float) -> dict[str, Any] | None:
        policy = self.function.spec.scale
        if policy is None:
            return None
        decision = self.decision
        target = self.function.spec.cpu_target
        return {
            "min": policy.min,
            "max": policy.max,
            **({"cpu": target, "idle_cores": idle_cores(target)} if target else {}),
            "pinned": self.function.pinned,
            "wanted": self.target_replicas if self.is_autoscaled else self.function.wanted,
            "reason": f"pinned at {self.function.wanted}" if self.function.pinned else self.reason,
            "at": round(unix - (now - self.changed_at), 3),
            "saturated": decision.saturated if decision and self.is_autoscaled else "",
            "limit": decision.limit if decision and self.is_autoscaled else "",
            **({"sleep_waits_for": self._sleep_obstacle()} if self.is_sleep_requested else {}),
        }

    def _sleep_obstacle(self) -> str:
        if self.floor.replicas:
            return self.floor.reason
        if self.stats().updating:
            return "it is starting, or being updated"
        return "it has recent calls or open connections" if self.target_replicas else ""


@dataclass(frozen=True, slots=True)
class ScaleUp:
    """A request to scale up by `additional` replicas, while `starting` aren't ready yet."""

    additional: int
    starting: int
    #: Whether the function scales from zero. Its first replica never waits for other functions.
    is_first: bool = False


def start_capacity(functions: Mapping[str, Stats]) -> dict[str, int]:
    """Return how many more replicas of each function may start now.

    Replicas of failing functions don't use up capacity, since they may never become ready.
    """
    starting = sum(stats.starting for stats in functions.values() if not stats.failing)
    cores = max((stats.cores for stats in functions.values()), default=1)
    available = STARTS_PER_CORE * cores - starting
    return {
        name: max(0, min(available, STARTS_PER_CORE * stats.cores - stats.starting))
        for name, stats in functions.items()
    }


def allocate_starts(growths: Mapping[str, ScaleUp], capacity: int) -> dict[str, int]:
    """Return how many replicas each function may start, with max-min fair sharing of `capacity`.

    Replicas are allocated one at a time to the function with the fewest starting replicas, so that
    a function that needs a hundred doesn't starve one that needs two.
    """
    allocated = {
        name: 1 if growth.is_first and growth.additional > 0 else 0
        for name, growth in growths.items()
    }
    remaining = capacity - sum(allocated.values())
    level = 0
    unsatisfied = {name for name, growth in growths.items() if growth.additional > allocated[name]}
    while remaining > 0 and unsatisfied:
        level = min(growths[name].starting + allocated[name] for name in unsatisfied)
        for name in sorted(unsatisfied):
            if remaining and growths[name].starting + allocated[name] == level:
                allocated[name] += 1
                remaining -= 1
                if allocated[name] == growths[name].additional:
                    unsatisfied.discard(name)
    return allocated


def churn_hint(stats: Stats) -> str:
    """Return a hint if calls mainly wait for one-shot replicas to be replaced, or else "".

    By Little's law, λ·R replicas are being replaced on average (arrival rate times recycle time). R
    grows with the engine's load, so λ·R approaches the capacity only when the engine is saturated.
    """
    if not stats.one_shot or stats.recycle_s is None:
        return ""
    advice = "`funker update NAME --isolation process` starts only a process for each call"
    if stats.arrivals * stats.recycle_s >= START_SATURATION_RATIO * STARTS_PER_CORE * stats.cores:
        return (
            f"{stats.arrivals:.2g} calls a second need nearly all replicas that can start; {advice}"
        )
    waited_s = min(stats.waiting_s or 0.0, stats.recycle_s)
    if stats.starting and waited_s > (stats.service_s or math.inf):
        return f"calls wait longer for a fresh container than they run; {advice}"
    return ""


def preload_hint(spec: FunctionSettings, status: FunctionStatus) -> str:
    """Return a hint if importing the handler's module takes most of a call's time, or else ""."""
    start_s = status.process_start_s
    is_most = start_s > max(MIN_IMPORT_FOR_PRELOAD_ADVICE_S, (status.uncontended_s or 0.0) / 2)
    if spec.preload or not is_most:
        return ""
    return (
        f"importing the handler takes {start_s:.2g} s for each call. "
        "`funker update NAME --preload` imports a Python handler once, but its calls then share "
        "the import's connections and random generators, start in an empty directory, and can't "
        "write to /tmp"
    )


def slots_hint(stats: Stats) -> str:
    """Return a hint if many replicas are occupied by calls that mostly wait, or else ""."""
    load = min(stats.arrivals * stats.slot_time_s, stats.ready)
    return stats.slots_advice if load >= MIN_LOAD_FOR_SLOTS_ADVICE else ""


def _planned_slots(function: DeployedFunction, status: FunctionStatus) -> int:
    """Return the concurrent calls to plan for in each replica, even if it accepts any number."""
    if function.adopted is None:
        return status.slots
    web = function.adopted.settings.web
    return (web and web.slots) or DEFAULT_SHARED_SLOTS


def _cpu_profile(function: DeployedFunction, status: FunctionStatus) -> tuple[float | None, float]:
    """Return how long a call occupies a slot if cores are free, and the cores that it then uses."""
    if not status.service_s or status.uncontended_s is None or status.visits:
        return None, 0.0
    cpu_s = status.cpu_share * status.uncontended_s
    slot_s = min(status.uncontended_s, status.service_s)
    if function.spec.may_be_throttled:
        # The kernel counts throttling as waiting for a core, but more replicas do relieve it.
        slot_s = status.service_s
    return slot_s, cpu_s / slot_s if slot_s else 0.0


def _is_count_deliberate(function: DeployedFunction, previous: DeployedFunction) -> bool:
    """Whether to accept a count that the autoscaler hasn't set, rather than to restore its own."""
    assert function.spec.scale is not None
    # Each `docker stack deploy` writes the file's count, or 1.
    if function.adopted and previous.adopted:
        is_new = function.adopted.owner_replicas != previous.adopted.owner_replicas
        is_trial = function.template != previous.template and function.wanted > previous.wanted
        return is_new or is_trial or not function.wanted
    # Funker's own commands pin the function, though perhaps too briefly to be observed.
    if function.stack and function.template == previous.template and not function.was_pinned:
        return False
    # A deploy starts at least one replica to test the handler.
    if function.updating or _deploy_fingerprint(function) != _deploy_fingerprint(previous):
        return True
    # Scaling to the minimum through `funker.fleet` holds until the next call.
    minimum = function.spec.scale.min
    return function.wanted in (minimum, max(1, minimum))


def _deploy_fingerprint(function: DeployedFunction) -> tuple[object, ...]:
    """Return the properties that only a deploy or a manual change modifies."""
    version = (function.image, version_number_of(function.labels), function.template)
    return version, function.spec.scale, function.pinned, function.updating
