"""How many replicas a function needs for its load. Pure: measurements in, a number and its reason
out.

- Load (Little 1961, L = λW): λ calls a second, which each occupy a replica for S seconds of work,
  and a one-shot replica for another R seconds until its replacement is ready, occupy a = λ·(S + R)
  replicas on average. λ is the larger value of a fast and a slow window (6 s and 60 s, like
  Knative's panic and stable windows).
- Square-root staffing (Halfin & Whitt 1981): arrivals vary by about √a, so the function gets a +
  k·√a replicas. k is the policy's `headroom`.
- The function gets at least one slot for each running or waiting call, within [min, max]. Calls
  that will soon get a slot in a present replica don't count: another replica would not start
  sooner.
- The number rises at once, but no more replicas start at a time than the engine can handle, about 4
  for each core. More of them would not be ready sooner.
- The number falls slowly, to the largest target of the last 60 s. It falls to zero, if `min` is 0,
  only after `idle` seconds without a call.
- A function that fails to serve gets no more replicas. Once it recovers, it grows only after a
  pause, which doubles with each failure. If its replicas even end by themselves, it has none during
  the pause, and then a single one to try: an engine would restart them without end.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass, field
from typing import Literal

from funker.spec import CallPolicy, ScalePolicy
from funker.spec.policies.scale_policy import STARTS_PER_CORE

#: Seconds for which the number stays at the largest target.
WINDOW = 60.0
#: Seconds without growth after a failure: the first time, and at most.
BACKOFF, BACKOFF_MAX = 5.0, 60.0
#: S and R in seconds before the first measurement.
SERVICE, RECYCLE = 1.0, 1.0
#: Seconds that calls may wait for present replicas. New replicas would not be ready sooner.
PATIENCE = 0.5
#: Seconds of waiting calls after which a function is saturated, seconds without waiting calls after
#: which it no longer is, and the longest pause between them in seconds.
SHORT, RELIEF, PAUSE = 5.0, 10.0, 2.0
#: The share of its possible starts at which an engine counts as busy with starts, and the share of
#: busy cores at which more replicas no longer help.
CHURN, FULL = 0.75, 0.8


#: What decided the number: running and waiting calls; the load; the policy's minimum or maximum; a
#: larger target a moment ago; no calls; or failing replicas.
Cause = Literal["calls", "load", "min", "max", "held", "idle", "failing"]
#: What keeps calls waiting: the engine can't start replicas faster; the machine has no room for
#: more, or they wouldn't help; or the policy's maximum.
Limit = Literal["", "engine", "machine", "max"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Stats:
    """Measurements of a function. Rates are calls per second, times are seconds."""

    #: Replicas that should run, and replicas that are free or busy. All others are starting.
    wanted: int
    ready: int
    waiting: int = 0
    inflight: int = 0
    #: How long the first waiting call has waited.
    waiting_s: float | None = None
    #: λ of the slow and of the fast window.
    arrivals: float = 0.0
    arrivals_fast: float = 0.0
    #: S and R; None: not measured yet.
    service_s: float | None = None
    recycle_s: float | None = None
    #: Seconds since the last call; None: no call yet.
    last_call_s: float | None = None
    #: Calls that a replica takes at a time, and whether a replica serves a single call.
    slots: int = 1
    one_shot: bool = True
    #: Whether gateways keep a slot for each request at a time, as for web servers.
    visits: bool = False
    calls: CallPolicy = field(default_factory=CallPolicy)
    #: Whether the replicas can't serve, and whether the replicas exit without being told to.
    failing: bool = False
    ending: bool = False
    #: Whether a rollout is replacing the replicas, or waits for the first one.
    updating: bool = False
    #: Cores for the function's replicas, and cores that a running call keeps busy on average.
    cores: int = 1
    cores_each: float = 0.0
    #: Why replicas can't start, in the backend's words; empty: not known.
    missing: str = ""
    #: How many more replicas may start now, with all functions in mind.
    room: int = 1

    @property
    def starting(self) -> int:
        return max(0, self.wanted - self.ready)

    @property
    def is_full(self) -> bool:
        return self.inflight * self.cores_each >= FULL * self.cores

    @property
    def is_patient(self) -> bool:
        """Whether the waiting calls will start before another replica could be ready."""
        if self.one_shot or self.service_s is None or (self.waiting_s or 0.0) > PATIENCE:
            return False  # running calls may take longer than earlier calls
        return self.waiting * self.service_s <= PATIENCE * self.ready * self.slots

    @property
    def rate(self) -> float:
        return max(self.arrivals, self.arrivals_fast)


@dataclass(frozen=True, slots=True)
class ScaleDecision:
    """How many replicas should run, why, and what limits the number."""

    wanted: int
    cause: Cause
    #: For people, with figures.
    reason: str
    #: Why calls wait although the function can't grow further, and what helps; empty: they don't
    #: wait.
    saturated: str = ""
    limit: Limit = ""


@dataclass(slots=True)
class ScaleHistory:
    """The memory of `decide` for a function. Times are seconds on a monotonic clock."""

    #: When the function was first seen or last deployed.
    since: float
    #: When calls last ran or waited.
    used_at: float = -math.inf
    #: Targets of the last `WINDOW` seconds, in falling order: the first is the largest.
    targets: deque[tuple[float, int]] = field(default_factory=deque)
    #: The last failure, the pause in growth that followed, and the end of the pause.
    failed_at: float = -math.inf
    backoff: float = 0.0
    again_at: float = -math.inf
    #: Whether the function has no replica during the pause, and whether it has one now to try.
    resting: bool = False
    trying: bool = False
    #: What keeps calls waiting, since when, and until when.
    limit: Limit = ""
    short_since: float = 0.0
    short_at: float = -math.inf

    def forgive(self) -> None:
        self.backoff = 0.0
        self.failed_at = -math.inf
        self.again_at = -math.inf
        self.resting = self.trying = False

    def highest(self, target: int, now: float) -> int:
        """Add a target, and return the largest target of the last `WINDOW` seconds."""
        while self.targets and self.targets[0][0] < now - WINDOW:
            self.targets.popleft()
        while self.targets and self.targets[-1][1] <= target:
            self.targets.pop()
        self.targets.append((now, target))
        return self.targets[0][1]


def decide(stats: Stats, policy: ScalePolicy, history: ScaleHistory, now: float) -> ScaleDecision:
    """Return how many replicas the function should have from now on. `now` never goes back."""
    if stats.waiting or stats.inflight:
        history.used_at = now
    if stats.updating:  # the idle time begins after the rollout
        history.since = now
    if not history.targets:
        history.targets.append((now, stats.wanted))
    uncapped, cause, reason = _target(stats, policy)
    target = min(uncapped, policy.max)
    # Another reconciler may have run until now, so the router's word counts too.
    heard = math.inf if stats.last_call_s is None else stats.last_call_s
    quiet = min(now - max(history.used_at, history.since), heard)
    if not policy.min and not target and stats.wanted and quiet < policy.idle:
        target = 1
        cause = "held"
        reason = f"kept until there are no calls for {policy.idle:g} s"
    elif not policy.min and quiet >= policy.idle:
        history.targets.clear()
        target = 0
        cause = "idle"
        reason = f"no calls for {policy.idle:g} s"
    elif not (policy.min or stats.wanted or stats.waiting or stats.inflight):
        # A person has scaled the function to zero. Earlier calls need no replica.
        history.targets.clear()
        target = 0
        cause = "idle"
        reason = "it has none until the next call"
    highest = history.highest(target, now)
    _note_failure(stats, history, now)
    if (stats.failing or history.resting or history.trying) and target:
        wanted, reason = _held_back(stats, policy, history)
        cause = "failing"
    elif target > stats.wanted:
        more = max(stats.room if now >= history.again_at else 0, int(not stats.wanted))
        wanted = min(target, stats.wanted + more)
        if wanted < target:
            reason = f"{reason}, as its replicas start"
        if now < history.again_at:
            cause = "failing"
            reason = f"it failed until a moment ago; {reason}"
    elif target < stats.wanted and cause != "idle":
        wanted = min(max(min(highest, stats.wanted), target), policy.max)
        if wanted > target:
            cause = "held"
            reason = f"{target} would do for now: {reason}"
    else:
        wanted = target
    if stats.updating and wanted < (present := min(stats.wanted, policy.max)):
        # Only the old replicas may work, and only a new replica can verify the new version.
        wanted, cause, reason = present, "held", "a rollout is in progress"
    if wanted == policy.max < uncapped and cause != "failing":
        cause = "max"
        reason = f"its maximum is {policy.max}; {reason}"
    limit = _limit(stats, policy, wanted, target, history, now)
    return ScaleDecision(wanted, cause, reason, _words(limit, stats, policy), limit)


def _target(stats: Stats, policy: ScalePolicy) -> tuple[int, Cause, str]:
    """Return the number for load, calls and minimum, with the cause and the reason."""
    rate = stats.rate
    service = SERVICE if stats.service_s is None else stats.service_s
    recycle = (RECYCLE if stats.recycle_s is None else stats.recycle_s) if stats.one_shot else 0.0
    runnable = stats.inflight + (0 if stats.is_patient else stats.waiting)
    if (most := stats.calls.max_inflight) is not None:
        runnable = max(stats.inflight, min(runnable, most))
        rate = min(rate, most / service) if service else rate
    load = rate * (service + recycle)
    if stats.service_s is None:  # no call has ended yet, so only running calls tell the load
        load = max(load, float(stats.inflight)) if rate else load
    if stats.visits:  # requests that slow each other down are no reason for more replicas
        load = min(load, float(stats.inflight))
    staffed = math.ceil(round((load + policy.headroom * math.sqrt(load)) / stats.slots, 6))
    needed = math.ceil(runnable / stats.slots)
    target = max(staffed, needed)
    if target < policy.min:
        return policy.min, "min", f"its minimum is {policy.min}"
    if needed > staffed or (needed == staffed and stats.waiting):
        return target, "calls", _calls_words(stats)
    if not rate:
        return target, "load", "no calls"
    figures = f"λ {rate:.2g}/s · (S {service:.2g} s + R {recycle:.2g} s) = a {load:.2g}"
    if stats.visits and load == stats.inflight:
        figures = f"{load:g} requests at a time"
    slots = f", {stats.slots} calls at a time in each" if stats.slots > 1 else ""
    return target, "load", f"{figures}, a + {policy.headroom:g}·√a → {staffed}{slots}"


def _calls_words(stats: Stats) -> str:
    run = f"{stats.inflight} call{' runs' if stats.inflight == 1 else 's run'}"
    if not stats.waiting:
        return run
    if stats.inflight:
        return f"{run} and {stats.waiting} wait{'s' if stats.waiting == 1 else ''}"
    return f"{stats.waiting} call{' waits' if stats.waiting == 1 else 's wait'}"


def _held_back(stats: Stats, policy: ScalePolicy, history: ScaleHistory) -> tuple[int, str]:
    """Return the number of replicas while the function fails to serve, and the reason."""
    if history.resting:
        return (
            0,
            f"its replicas exit before they are ready: one starts after {history.backoff:g} s",
        )
    if history.trying:
        return 1, "one replica tries the handler"
    at_most = min(max(1, policy.min, math.ceil(stats.inflight / stats.slots)), policy.max)
    return min(max(1, stats.wanted), at_most), "its replicas can't serve"


def _note_failure(stats: Stats, history: ScaleHistory, now: float) -> None:
    if stats.ready:
        history.resting = history.trying = False
    if history.resting and now >= history.again_at:
        history.resting = False
        history.trying = True
    if not stats.failing:
        return
    if now - history.failed_at > BACKOFF_MAX + history.backoff:
        history.backoff = 0.0  # the last failure was long ago
    if now >= history.again_at:
        history.backoff = min(max(BACKOFF, 2 * history.backoff), BACKOFF_MAX)
        history.again_at = now + history.backoff
        history.resting = stats.ending and not stats.updating
        history.trying = False
    history.failed_at = now


def _limit(
    stats: Stats, policy: ScalePolicy, wanted: int, target: int, history: ScaleHistory, now: float
) -> Limit:
    """Return what keeps calls waiting, once this has lasted for a while."""
    starts = STARTS_PER_CORE * stats.cores
    limit: Limit = ""
    runs_all = stats.inflight >= (stats.calls.max_inflight or math.inf)
    if stats.waiting and not stats.failing and not runs_all:
        if stats.missing:
            limit = "machine"
        elif stats.starting >= CHURN * starts or (not stats.room and target > wanted):
            limit = "engine"
        elif stats.is_full:
            limit = "machine"
        elif wanted >= policy.max:
            limit = "max"
    if limit:
        if now - history.short_at > PAUSE:
            history.short_since = now
        history.short_at = now
        if now - history.short_since >= SHORT:
            history.limit = limit
    elif now - history.short_at > RELIEF:
        history.limit = ""
    return history.limit


def _words(limit: Limit, stats: Stats, policy: ScalePolicy) -> str:
    cores = f"{stats.cores} core{'' if stats.cores == 1 else 's'}"
    match limit:
        case "machine" if stats.missing:
            return f"calls wait for replicas that can't start: {stats.missing}"
        case "machine":
            return (
                f"running calls keep {cores} busy while others wait: more replicas wouldn't help, "
                "more nodes would"
            )
        case "max":
            return (
                f"calls wait, and {policy.max} replicas are its maximum: raise the maximum with "
                "`funker deploy --max`, or the label funker.scale.max"
            )
        case "engine":
            speed = f" ({stats.starting / stats.recycle_s:.2g}/s)" if stats.recycle_s else ""
            return (
                f"calls wait for replicas to start, as many as {cores} can start at a time{speed}: "
                "more nodes start more, and `funker deploy --isolation process` takes no start for "
                "each call"
            )
    return ""
