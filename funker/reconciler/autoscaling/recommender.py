"""Computes the replica count for one function from its metrics, with an explanation. Pure.

- Offered load (Little 1961, L = λW): calls arrive at λ per second. Each occupies a replica for the
  service time S, and a one-shot replica for another R seconds until its replacement is ready. On
  average, a = λ·(S + R) replicas are occupied. λ is the maximum of a fast and a slow window (6 s
  and 60 s, like Knative's panic and stable windows).
- Square-root staffing (Halfin & Whitt 1981): the load varies by about √a, so the function gets
  a + k·√a replicas, where k is the policy's `headroom`.
- A function may have a floor, which counts like a load of that many replicas.
- The function gets at least one slot per in-flight or queued call, within [min, max]. Queued calls
  don't count if an existing replica will take them before a new one could start.
- Functions whose replicas serve many calls have four more rules. They depend on each other:
  1. S isn't guessed. Until a call has ended or has run for 0.1 s, no replica is added to the first.
     Calls that queue for a cold start count only if they would outlast another start.
  2. S excludes waits for a core. Otherwise more replicas would raise S, and S would ask for more.
  3. Slots are capped at what keeps the cores busy, plus one, plus the overdue calls.
  4. A standing queue counts in full, even if it is short. Callers that wait for each result never
     build a long queue, and their arrival rate is only what the replicas serve.
- Scale-up is immediate, but concurrent starts are limited to what the engine can handle, about 4
  per core. Starting more wouldn't make them ready sooner.
- Scale-down is stabilized: the count falls to the highest target of the last 60 s. If `min` is 0,
  the function scales to zero after `idle` seconds without a call.
- A failing function isn't scaled up. After it recovers, scale-up resumes with exponential backoff.
  If its replicas exit on their own, it is scaled to zero during the backoff and then probed with
  one replica, because the engine would otherwise restart them forever.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from funker.reconciler.autoscaling.recent_peak import RecentPeak
from funker.spec import CallPolicy, ScalePolicy
from funker.spec.policies.scale_policy import STARTS_PER_CORE

#: Scale-down stabilization window: seconds for which the count stays at the highest target.
STABILIZATION_WINDOW_S = 60.0
#: Initial seconds without scale-up after a failure. Doubles with each further failure.
INITIAL_BACKOFF_S = 5.0
#: Upper bound of that exponential backoff, in seconds.
MAX_BACKOFF_S = 60.0
#: Assumed service time S in seconds, if neither an outcome nor a running call indicates it.
DEFAULT_SERVICE_TIME_S = 1.0
#: Assumed time R to replace a one-shot replica until it has been measured, in seconds.
DEFAULT_RECYCLE_TIME_S = 1.0
#: Seconds that calls may queue for existing replicas. A new replica wouldn't be ready sooner.
TOLERATED_QUEUE_TIME_S = 0.5
#: Seconds for which a function's first call may run before it counts as a long call.
FIRST_OUTCOME_WAIT_S = 0.1
#: A queue is standing if it has more seconds of work for one replica throughout the tolerated time.
#: It doesn't depend on the count, or the last callers of many would never get a replica.
STANDING_QUEUE_WORK_S = 0.02
#: Seconds for which a limit must keep calls queued before the function counts as saturated.
SATURATED_AFTER_S = 5.0
#: Seconds without such queueing after which the function no longer counts as saturated.
SATURATION_CLEARED_AFTER_S = 10.0
#: Longest gap in queueing that doesn't restart the `SATURATED_AFTER_S` timer, in seconds.
MAX_SATURATION_GAP_S = 2.0
#: Fraction of the start capacity in use at which the engine counts as the bottleneck.
START_SATURATION_RATIO = 0.75
#: CPU utilization at which more replicas no longer help.
CPU_SATURATION_RATIO = 0.8
#: A call that computes for less than this share of its time mostly waits.
WAITING_CPU_SHARE = 0.25

LOCAL_DATA_ADVICE = "it has local data, so make the app faster, or give it more CPU time"


#: What determined the count: in-flight and queued calls; the offered load; a floor; the policy's
#: minimum or maximum; a delayed scale-down; no calls; failing replicas; the number of cores; or the
#: wait for a first outcome.
Cause = Literal[
    "calls", "load", "floor", "min", "max", "held", "idle", "failing", "cores", "unmeasured"
]
#: What keeps calls queued: the rate at which the engine starts replicas; the machine's resources;
#: the policy's maximum; or a draining replica that counts towards it.
Limit = Literal["", "engine", "machine", "max", "draining"]


class Floor(NamedTuple):
    """A number of replicas that is needed for another reason than calls."""

    replicas: int
    reason: str


NO_FLOOR = Floor(0, "")


@dataclass(frozen=True, slots=True, kw_only=True)
class Stats:
    """The metrics of a function. Rates are in calls per second, and times in seconds."""

    #: The desired replica count.
    wanted: int
    #: Replicas that are free or busy. The rest of the desired replicas are starting.
    ready: int
    #: Number of queued calls.
    waiting: int = 0
    inflight: int = 0
    #: How long the oldest queued call has waited.
    waiting_s: float | None = None
    #: Whether that call has waited since before the last cold start ended.
    cold_backlog: bool = False
    #: How long the oldest in-flight call has run. None if unknown, as for reservations.
    running_s: float | None = None
    #: In-flight calls that have run much longer than S. They may be blocked, and use no CPU.
    overdue: int = 0
    #: The arrival rate λ over the slow window.
    arrivals: float = 0.0
    #: The arrival rate λ over the fast window.
    arrivals_fast: float = 0.0
    #: The service time S. None if not measured yet.
    service_s: float | None = None
    #: S without waits for a core. None if unknown.
    uncontended_s: float | None = None
    #: The cores that a call uses if it never waits for one. 0 if unknown.
    cpu_share: float = 0.0
    #: The duration of the last cold start. None if not measured yet.
    start_s: float | None = None
    #: The time R to replace a one-shot replica. None if not measured yet.
    recycle_s: float | None = None
    #: Seconds since the last call. None if there has been none.
    last_call_s: float | None = None
    #: Concurrent calls per replica.
    slots: int = 1
    #: Whether each replica serves a single call and is then replaced.
    one_shot: bool = True
    #: Whether each call has a process that imports the handler, so that there is one slot.
    imports_per_call: bool = False
    #: Whether gateways reserve a slot for each concurrent request, as they do for web servers.
    uses_reservations: bool = False
    #: Whether this is an adopted service.
    adopted: bool = False
    #: Whether further replicas might lack its data, or corrupt it.
    has_local_data: bool = False
    calls: CallPolicy = field(default_factory=CallPolicy)
    #: Whether the replicas can't serve calls.
    failing: bool = False
    #: Whether the replicas exit on their own.
    exiting: bool = False
    #: Whether a rollout is replacing the replicas, or is waiting for the first one.
    updating: bool = False
    #: Whether a desired replica is draining, and no other has taken its place yet.
    awaits_replacement: bool = False
    #: CPU cores available to the function's replicas.
    cores: int = 1
    #: Average number of cores that an in-flight call uses.
    cores_per_call: float = 0.0
    #: The backend's explanation of why replicas can't start. Empty if there is none.
    start_problem: str = ""
    #: How many more replicas may start now, given the starts of all functions.
    start_capacity: int = 1
    floor: Floor = NO_FLOOR

    @property
    def starting(self) -> int:
        return max(0, self.wanted - self.ready)

    @property
    def is_cpu_saturated(self) -> bool:
        return self.inflight * self.cores_per_call >= CPU_SATURATION_RATIO * self.cores

    @property
    def reuses_replicas(self) -> bool:
        """Whether the replicas are Funker's own and serve many calls, so the four rules apply."""
        return not (self.one_shot or self.adopted)

    @property
    def slots_advice(self) -> str:
        """Advice for replicas with one slot whose calls mostly wait. Otherwise empty."""
        if self.slots > 1 or not 0 < self.cpu_share < WAITING_CPU_SHARE:
            return ""
        options = "--slots 32"
        if self.one_shot or self.imports_per_call:
            options = f"--isolation process --preload {options}"
        return (
            "its calls mostly wait, and each occupies a whole replica: if they can run "
            f"concurrently, `funker deploy {options}` serves them with far less memory"
        )

    @property
    def is_waking(self) -> bool:
        """Whether the queued calls are waiting for a first replica, or have waited for it."""
        if not self.reuses_replicas or self.overdue:
            return False
        if not self.ready:
            return True
        # A reservation is never overdue, although a WebSocket may hold it for hours.
        if not self.cold_backlog or self.uses_reservations:
            return False
        # After the time for another start, the queue has proved slower than S predicts.
        return (self.waiting_s or 0.0) <= 2 * (self.start_s or 0.0) + TOLERATED_QUEUE_TIME_S

    @property
    def slot_time_s(self) -> float:
        """The S from which the load is computed."""
        if self.reuses_replicas and self.uncontended_s is not None:
            return self.uncontended_s
        if self.service_s is not None:
            return self.service_s
        if self.reuses_replicas and self.running_s is not None:
            return min(self.running_s, DEFAULT_SERVICE_TIME_S)
        return DEFAULT_SERVICE_TIME_S

    @property
    def queue_drains_soon(self) -> bool:
        """Whether the queue will drain before another replica could be ready."""
        if (
            self.one_shot
            or self.service_s is None
            or (self.waiting_s or 0.0) > TOLERATED_QUEUE_TIME_S
        ):
            return False  # in-flight calls may be slower than the measured service time
        return self.waiting * self.service_s <= TOLERATED_QUEUE_TIME_S * self.ready * self.slots

    @property
    def rate(self) -> float:
        return max(self.arrivals, self.arrivals_fast)


@dataclass(frozen=True, slots=True)
class ScaleDecision:
    """The desired replica count, the reason for it, and any limit that keeps calls queued."""

    wanted: int
    cause: Cause
    #: A human-readable explanation that includes the metrics.
    reason: str
    #: A message on why the function is saturated and what would help. Empty if it isn't.
    saturated: str = ""
    limit: Limit = ""


@dataclass(slots=True)
class ScaleHistory:
    """A function's state between calls to `decide`. Times are seconds on a monotonic clock."""

    #: When the function was first seen or last deployed.
    since: float
    #: When calls were last in flight or queued.
    used_at: float = -math.inf
    targets: RecentPeak = field(default_factory=lambda: RecentPeak(STABILIZATION_WINDOW_S))
    #: Since when every decision has seen `STANDING_QUEUE_WORK_S` of queued work.
    backlog_since: float = 0.0
    #: When a decision last saw that much. Reset by one that doesn't.
    backlog_at: float = -math.inf
    #: When the function was last seen failing.
    failed_at: float = -math.inf
    #: Length of the current backoff, during which the function isn't scaled up.
    backoff: float = 0.0
    #: When the current backoff ends.
    backoff_until: float = -math.inf
    #: Whether the function is scaled to zero for the backoff.
    is_suspended: bool = False
    #: Whether a single replica is running to test for recovery.
    is_probing: bool = False
    #: The limit that is reported as keeping calls queued.
    limit: Limit = ""
    #: When the current period of queueing at a limit began.
    limited_since: float = 0.0
    #: When calls were last seen queued at a limit.
    limited_at: float = -math.inf

    def reset_backoff(self) -> None:
        self.backoff = 0.0
        self.failed_at = -math.inf
        self.backoff_until = -math.inf
        self.is_suspended = self.is_probing = False


def decide(stats: Stats, policy: ScalePolicy, history: ScaleHistory, now: float) -> ScaleDecision:
    """Return the replica count that the function should have. `now` must be monotonic."""
    is_in_use = stats.waiting or stats.inflight or stats.floor.replicas
    if is_in_use:
        history.used_at = now
    if stats.updating:  # the idle timer starts after the rollout
        history.since = now
    if not history.targets:
        history.targets.record(stats.wanted, now)
    is_standing = _track_standing_queue(stats, history, now)
    uncapped, cause, reason = _target(
        stats, policy, _unserved_calls(stats, is_standing=is_standing)
    )
    is_cpu_bound = cause == "cores"
    target = min(uncapped, policy.max)
    # This reconciler may have just started, so also use the router's time since the last call.
    since_last_call_s = math.inf if stats.last_call_s is None else stats.last_call_s
    idle_s = min(now - max(history.used_at, history.since), since_last_call_s)
    if not policy.min and not target and stats.wanted and idle_s < policy.idle:
        target = 1
        cause = "held"
        reason = f"kept until there are no calls for {policy.idle:g} s"
    elif not policy.min and idle_s >= policy.idle:
        history.targets.clear()
        target = 0
        cause = "idle"
        reason = f"no calls for {policy.idle:g} s"
    elif not (policy.min or stats.wanted or is_in_use):
        # The function was scaled to zero manually. Earlier calls don't justify a replica.
        history.targets.clear()
        target = 0
        cause = "idle"
        reason = "it has none until the next call"
    highest = history.targets.record(target, now)
    _update_backoff(stats, history, now)
    if (stats.failing or history.is_suspended or history.is_probing) and target:
        desired, reason = _replicas_while_failing(stats, policy, history)
        cause = "failing"
    elif target > stats.wanted:
        # The first replica may always start, regardless of capacity and backoff.
        min_starts = 0 if stats.wanted else 1
        max_starts = max(stats.start_capacity if now >= history.backoff_until else 0, min_starts)
        desired = min(target, stats.wanted + max_starts)
        if desired < target:
            reason = f"{reason}, as its replicas start"
        if now < history.backoff_until:
            cause = "failing"
            reason = f"it failed until a moment ago; {reason}"
    elif target < stats.wanted and cause != "idle":
        desired = min(max(min(highest, stats.wanted), target), policy.max)
        if desired > target:
            cause = "held"
            reason = f"{target} would do for now: {reason}"
    else:
        desired = target
    if stats.updating and desired < (current := min(stats.wanted, policy.max)):
        # Don't scale down: the old replicas may be the only working ones, and a new replica is
        # needed to verify the new version.
        desired = current
        cause = "held"
        reason = "a rollout is in progress"
    if desired == policy.max < uncapped and cause != "failing":
        cause = "max"
        reason = f"its maximum is {policy.max}; {reason}"
    limit = _limit(stats, policy, desired, target, history, now, is_cpu_bound=is_cpu_bound)
    return ScaleDecision(desired, cause, reason, _describe_limit(limit, stats, policy), limit)


def _track_standing_queue(stats: Stats, history: ScaleHistory, now: float) -> bool:
    """Record the queue's state, and return whether it has lasted beyond the tolerated time."""
    is_measured = stats.reuses_replicas and stats.service_s is not None and not stats.is_waking
    work_s = stats.waiting * stats.slot_time_s
    if not is_measured or work_s <= STANDING_QUEUE_WORK_S * stats.slots:
        history.backlog_at = -math.inf
        return False
    if now - history.backlog_at > MAX_SATURATION_GAP_S:
        history.backlog_since = now
    history.backlog_at = now
    return now - history.backlog_since >= TOLERATED_QUEUE_TIME_S


def _unserved_calls(stats: Stats, *, is_standing: bool) -> int:
    """Return how many of the queued calls need additional slots."""
    if not stats.is_waking:
        return 0 if stats.queue_drains_soon and not is_standing else stats.waiting
    service_s = stats.running_s if stats.service_s is None else stats.service_s
    if not service_s:
        return stats.waiting
    # The age of these calls shows how long a start takes, not that the replicas are too few.
    start_s = max(TOLERATED_QUEUE_TIME_S, stats.start_s or 0.0)
    if stats.start_s is None and not stats.ready and service_s <= TOLERATED_QUEUE_TIME_S:
        start_s = math.inf  # short calls wait until the first start shows how long one takes
    calls_per_slot = math.floor(min(start_s / service_s, stats.waiting))
    unserved = max(0, stats.waiting - calls_per_slot * max(1, stats.wanted) * stats.slots)
    # Without a call that counts, a function at zero would get no replica.
    return unserved if stats.inflight else max(unserved, min(1, stats.waiting))


def _awaits_first_outcome(stats: Stats, unserved: int) -> bool:
    """Return whether nothing shows yet that the function's calls need more replicas."""
    if not stats.reuses_replicas or stats.service_s is not None:
        return False
    if not stats.ready or not (stats.inflight or stats.waiting):
        return not stats.overdue
    if stats.running_s is None:
        return False
    return stats.running_s < FIRST_OUTCOME_WAIT_S or (stats.is_waking and not unserved)


def _replicas_while_unmeasured(stats: Stats, unserved: int) -> float:
    """Return the upper bound of the count until a call has ended. Afterwards it is infinite."""
    current = max(1, stats.wanted)
    if _awaits_first_outcome(stats, unserved):
        return current
    is_first_running = stats.service_s is None and stats.running_s is not None
    if stats.reuses_replicas and is_first_running and not stats.overdue:
        # On a busy machine, the first call of even an empty handler takes some tenths of a second.
        return max(current, stats.cores + 1)
    return math.inf


def _replicas_for_cores(stats: Stats) -> int | None:
    """Return the count above which replicas would only share the same cores. None if unknown."""
    if not stats.reuses_replicas or stats.cpu_share <= 0:
        return None
    # The extra slot keeps a core busy while another slot is between two calls.
    slots = round(stats.cores / stats.cpu_share) + 1 + stats.overdue
    # However many slots a replica has, it can't use other nodes, and its threads may share a GIL.
    return max(math.ceil(slots / stats.slots), stats.cores)


def _target(stats: Stats, policy: ScalePolicy, unserved: int) -> tuple[int, Cause, str]:
    """Return the target count before the maximum is applied, with its cause and reason."""
    target, cause, reason = _replicas_for_load(stats, policy, unserved)
    useful = _replicas_for_cores(stats)
    if target > (allowed := _replicas_while_unmeasured(stats, unserved)):
        target = int(allowed)
        cause = "unmeasured"
        reason = "no call has shown yet how long calls take"
    elif useful is not None and target > useful:
        target = useful
        cause = "cores"
        reason = f"{useful} replicas keep {_describe_cores(stats)} busy; {reason}"
    if stats.floor.replicas > max(target, policy.min):
        return stats.floor.replicas, "floor", stats.floor.reason
    if target < policy.min:
        return policy.min, "min", f"its minimum is {policy.min}"
    return target, cause, reason


def _replicas_for_load(stats: Stats, policy: ScalePolicy, unserved: int) -> tuple[int, Cause, str]:
    """Return the count for the offered load and the current calls, with its cause and reason."""
    rate = stats.rate
    service = stats.slot_time_s
    recycle = (
        (DEFAULT_RECYCLE_TIME_S if stats.recycle_s is None else stats.recycle_s)
        if stats.one_shot
        else 0.0
    )
    runnable = stats.inflight + unserved
    if (max_inflight := stats.calls.max_inflight) is not None:
        runnable = max(stats.inflight, min(runnable, max_inflight))
        rate = min(rate, max_inflight / service) if service else rate
    load = rate * (service + recycle)
    if stats.service_s is None:  # no call has finished, so estimate the load from in-flight calls
        load = max(load, float(stats.inflight)) if rate else load
    if stats.uses_reservations:  # requests that slow each other down don't justify more replicas
        load = min(load, float(stats.inflight))
    staffed = math.ceil(round((load + policy.headroom * math.sqrt(load)) / stats.slots, 6))
    needed = math.ceil(runnable / stats.slots)
    target = max(staffed, needed)
    if needed > staffed or (needed == staffed and stats.waiting):
        return target, "calls", _describe_calls(stats)
    if not rate:
        return target, "load", "no calls"
    formula = f"λ {rate:.2g}/s · (S {service:.2g} s + R {recycle:.2g} s) = a {load:.2g}"
    if stats.uses_reservations and load == stats.inflight:
        formula = f"{load:g} requests at a time"
    slots = f", {stats.slots} calls at a time in each" if stats.slots > 1 else ""
    return target, "load", f"{formula}, a + {policy.headroom:g}·√a → {staffed}{slots}"


def _describe_calls(stats: Stats) -> str:
    run = f"{stats.inflight} call{' runs' if stats.inflight == 1 else 's run'}"
    if not stats.waiting:
        return run
    if stats.inflight:
        return f"{run} and {stats.waiting} wait{'s' if stats.waiting == 1 else ''}"
    return f"{stats.waiting} call{' waits' if stats.waiting == 1 else 's wait'}"


def _describe_cores(stats: Stats) -> str:
    return f"{stats.cores} core{'' if stats.cores == 1 else 's'}"


def _replicas_while_failing(
    stats: Stats, policy: ScalePolicy, history: ScaleHistory
) -> tuple[int, str]:
    """Return the replica count for a failing function, and the reason."""
    if history.is_suspended:
        return (
            0,
            f"its replicas exit before they are ready: one starts after {history.backoff:g} s",
        )
    if history.is_probing:
        return 1, "one replica tries the handler"
    # Overload may be why they exit, so those for a floor stay.
    in_use = max(math.ceil(stats.inflight / stats.slots), stats.floor.replicas)
    max_replicas = min(max(1, policy.min, in_use), policy.max)
    return min(max(1, stats.wanted), max_replicas), "its replicas can't serve"


def _update_backoff(stats: Stats, history: ScaleHistory, now: float) -> None:
    if stats.ready:
        history.is_suspended = history.is_probing = False
    if history.is_suspended and now >= history.backoff_until:
        history.is_suspended = False
        history.is_probing = True
    if not stats.failing:
        return
    if now - history.failed_at > MAX_BACKOFF_S + history.backoff:
        history.backoff = 0.0  # the last failure was long ago
    if now >= history.backoff_until:
        history.backoff = min(max(INITIAL_BACKOFF_S, 2 * history.backoff), MAX_BACKOFF_S)
        history.backoff_until = now + history.backoff
        history.is_suspended = stats.exiting and not stats.updating
        history.is_probing = False
    history.failed_at = now


def _limit(
    stats: Stats,
    policy: ScalePolicy,
    desired: int,
    target: int,
    history: ScaleHistory,
    now: float,
    *,
    is_cpu_bound: bool,
) -> Limit:
    """Return the limit that keeps calls queued, with hysteresis."""
    max_starts = STARTS_PER_CORE * stats.cores
    limit: Limit = ""
    is_at_max_inflight = stats.inflight >= (stats.calls.max_inflight or math.inf)
    if stats.waiting and not stats.failing and not is_at_max_inflight:
        if stats.start_problem:
            limit = "machine"
        elif stats.starting >= START_SATURATION_RATIO * max_starts or (
            not stats.start_capacity and target > desired
        ):
            limit = "engine"
        elif stats.is_cpu_saturated or (is_cpu_bound and desired < policy.max):
            limit = "machine"
        elif desired >= policy.max and stats.awaits_replacement:
            limit = "draining"
        elif desired >= policy.max and stats.ready and stats.inflight:  # or it is still starting
            limit = "max"
    if limit:
        if now - history.limited_at > MAX_SATURATION_GAP_S:
            history.limited_since = now
        history.limited_at = now
        if now - history.limited_since >= SATURATED_AFTER_S:
            history.limit = limit
    elif now - history.limited_at > SATURATION_CLEARED_AFTER_S:
        history.limit = ""
    return history.limit


def _describe_limit(limit: Limit, stats: Stats, policy: ScalePolicy) -> str:
    cores = _describe_cores(stats)
    match limit:
        case "machine" if stats.start_problem:
            return f"calls wait for replicas that can't start: {stats.start_problem}"
        case "machine":
            return (
                f"running calls keep {cores} busy while others wait: more replicas wouldn't help, "
                "more nodes would"
            )
        case "max":
            replicas = "1 replica is" if policy.max == 1 else f"{policy.max} replicas are"
            advice = "raise the maximum with `funker deploy --max`, or the label funker.scale.max"
            advice = LOCAL_DATA_ADVICE if stats.has_local_data else advice
            advice = "; ".join(filter(None, (advice, stats.slots_advice)))
            return f"calls wait, and {replicas} its maximum: {advice}"
        case "draining":
            advice = ": with more replicas, the others would serve meanwhile"
            return (
                "calls wait for the replacement of a replica that is stopping, as on a drained "
                f"node{'' if stats.has_local_data else advice}"
            )
        case "engine":
            speed = f" ({stats.starting / stats.recycle_s:.2g}/s)" if stats.recycle_s else ""
            advice = ", and `funker update NAME --isolation process` takes no start for each call"
            return (
                f"calls wait for replicas to start, as many as {cores} can start at a time{speed}: "
                f"more nodes start more{advice if stats.one_shot else ''}"
            )
    return ""
