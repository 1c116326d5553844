"""Diagnoses the conditions of functions, for `funker ls` and the dashboard. Pure.

Latency and errors propagate from a function to its callers. Slow and failing functions are
therefore identified first, so that a caller's condition can name its root cause.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any, Literal, NamedTuple, Self

from funker.protocol.status import START_FAILURE_PREFIX, FunctionStatus, HealthReport
from funker.telemetry.latency_regression import (
    MIN_ERRORS,
    MIN_SAMPLES,
    QUEUE_KEY,
    UNKNOWN,
    Latency,
    has_recovered,
    is_failing,
)
from funker.telemetry.rollups import COLD_START_KEY

#: Severities, worst first. `bad`: calls fail. `slow`: latency is high. `note`: informational.
LEVELS = ("bad", "slow", "note")
#: Queued calls are reported after waiting this long, which is about the time to start a replica.
QUEUE_WAIT_THRESHOLD_S = 1.0
#: A component or activity counts as down after this long. A controller restart takes up to 20 s.
DOWN_THRESHOLD_S = 30.0
#: A function isn't `ok` after this long without a ready replica. A one-shot replica is replaced
#: sooner.
NO_REPLICA_THRESHOLD_S = 5.0
#: A function is reported as unused after this long without calls.
UNUSED_THRESHOLD_S = 3600.0
#: How long the call history is kept. Beyond it, "never called" can't be established.
HISTORY_RETENTION_S = 7 * 86_400.0
#: Kinds of conditions in which work has stopped entirely.
OUTAGE_KINDS = ("start", "crash", "circle", "schedule", "due")
#: Why calls are queued, by the autoscaler's `limit`.
_QUEUE_REASONS = {
    "max": "because --max is {max}",
    "draining": "because a replica is stopping, and its replacement isn't up yet",
    "engine": "because replicas can't start faster",
    "machine": "because the machine is at capacity",
}
_ADOPTED_QUEUE_REASONS = {**_QUEUE_REASONS, "max": "because funker.scale.max is {max}"}
#: What wakes a sleeping function, or an adopted service of each kind.
_WAKERS = {
    "function": "The next call wakes it",
    "web": "The next request wakes it",
    "worker": "It wakes when its query is above zero",
    "companion": "It wakes with the services that need it",
}

Kind = Literal[
    "start",
    "crash",
    "unhealthy",
    "circle",  # a deadlock
    "errors",
    "refused",  # all responses have a status of 4xx
    "denied",  # admission policies refuse most requests
    "abandoned",  # most clients leave without a response
    "steps",  # a workflow's steps fail
    "schedule",
    "blocked",  # an unfinished run holds up the schedule
    "due",
    "jobs",
    "waiting",  # calls
    "saturated",  # its replicas are too few, although no calls are queued
    "unmeasured",  # its CPU use on a node is unknown
    "backlog",  # due jobs
    "held",  # jobs behind a concurrency key
    "uncounted",  # the number of waiting jobs is unknown
    "unpushed",  # a failed push has pinned it to one node
    "slow",
    "recovering",
    "rollback",
    "throttled",  # jobs wait for the job rate
    "answers",  # jobs wait for a signal
    "quiet",  # no calls
    "warning",  # what limits an adopted service
    "awake",  # what keeps it from sleeping
    "incomplete",  # a project's deploy hasn't finished
    "unknown",  # a component of the controller doesn't report
    # For a function that has no ready replica, and no failure:
    "stopped",
    "asleep",
    "starting",
]


class Condition(NamedTuple):
    """One condition of a function. The field names and the values of `kind` appear in JSON."""

    #: One of `LEVELS`.
    level: str
    kind: Kind
    #: The status message.
    says: str
    #: The function that causes the condition. Empty if it is this function.
    cause: str = ""
    #: The version that introduced the condition. 0 if unknown.
    since: int = 0
    #: The current p50 latency.
    median_ms: float | None = None
    #: The baseline p50 latency.
    was_ms: float | None = None
    #: The Unix time that the message mentions in UTC. 0 if it mentions none.
    at: float = 0.0

    @property
    def local_message(self) -> str:
        """The status message, with its time converted to the local time zone."""
        if not self.at:
            return self.says
        local_time = f"{datetime.fromtimestamp(self.at, UTC).astimezone():%H:%M}"
        return re.sub(r"\d\d:\d\d UTC$", local_time, self.says)

    def without_quote(self) -> Self:
        """Return the condition without the error of a call, which may have been anybody's."""
        has_quote = self.kind in ("errors", "denied")
        return self._replace(says=self.says.partition(": ")[0]) if has_quote else self

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(**{name: fields[name] for name in cls._fields if name in fields})

    def to_json(self) -> dict[str, Any]:
        return self._asdict()


def diagnose_functions(
    functions: Mapping[str, FunctionStatus],
    latencies: Mapping[str, Latency] = {},
    dead_jobs: Mapping[str, int] = {},
    reports: Iterable[HealthReport] = (),
    awaiting: Mapping[str, int] = {},
) -> dict[str, list[Condition]]:
    """Return the conditions of each function, worst first."""
    reports = list(reports)
    missing_images = {report.function: report.why for report in reports if report.kind == "image"}
    unpushed = {report.function: report.why for report in reports if report.kind == "unpushed"}
    blocked = {report.function: report.why for report in reports if report.kind == "blocked"}
    reports = [report for report in reports if report.function and report.age_s >= DOWN_THRESHOLD_S]
    failing = {
        name: state
        for name, state in functions.items()
        if start_failure(state)
        or (is_failing(state.recent.errors, state.recent.calls) and not _has_recovered(state))
    }
    slow = {name for name, latency in latencies.items() if latency.is_slower}
    recovered = {name: at for name in latencies if (at := _recovered_at(name, latencies))}
    by_function = {}
    for name, state in functions.items():
        latency = latencies.get(name, UNKNOWN)
        function_conditions = [
            *_check_crash_loop(state),
            *_check_start(state, missing_images.get(name, "")),
            *_check_health(state),
            *_check_deadlock(name, state),
            *_check_errors(name, state, latency, failing),
            *_check_abandoned(state),
            *_check_reports(report for report in reports if report.function == name),
            *_check_failed_jobs(dead_jobs.get(name, 0)),
            *_check_push(unpushed.get(name)),
            *_check_blocked_schedule(blocked.get(name, "")),
            *_check_queue(state),
            *_check_usage(state),
            *(
                _check_recovery(latency, recovered[name])
                if name in recovered
                else _check_latency(name, latency, slow)
            ),
        ]
        function_conditions.sort(key=lambda condition: LEVELS.index(condition.level))
        without_replicas = () if function_conditions else _check_no_replicas(state)
        by_function[name] = [*function_conditions, *_check_admission(state), *without_replicas]
        by_function[name] += _check_refusals(state)
        by_function[name] += _check_steps(state)
        by_function[name] += _check_job_rate(state)
        by_function[name] += _check_kept_awake(state)
        if state.adopted and state.warned and state.problem:
            warning = one_line(state.problem)
            by_function[name].append(Condition("note", "warning", f"Warning: {warning}"))
        if state.rolled_back:
            by_function[name].append(Condition("note", "rollback", one_line(state.rolled_back)))
        if waiting_jobs := awaiting.get(name):
            jobs = _waiting(waiting_jobs, "job")
            by_function[name].append(Condition("note", "answers", f"{jobs} for a signal"))
    return by_function


def start_failure(state: FunctionStatus) -> str:
    """Return why no replica can serve calls, or "" if some can."""
    # An adopted service has no start timeout, so only waiting requests show that it takes too long.
    if state.unready and not state.replicas and (state.waiting_s or 0.0) >= DOWN_THRESHOLD_S:
        return f"its task isn't ready: {state.unready}"
    problem = state.problem or ""
    is_missing = state.wanted or problem.startswith(START_FAILURE_PREFIX)
    # With container isolation, a healthy function may have no replica between two calls.
    starved = is_missing and not (state.running or state.replicas or state.warned)
    return state.failing or (problem if starved else "")


def one_line(text: str) -> str:
    """Return the first line without control characters."""
    line = text.strip().partition("\n")[0]
    return " ".join("".join(char if char.isprintable() else " " for char in line).split())


def _check_crash_loop(state: FunctionStatus) -> Iterator[Condition]:
    if state.crash_loop:  # no counts in the message, because it becomes a metric label
        message = f"In a crash loop: the process {one_line(state.crash_loop.how)}"
        yield Condition("bad", "crash", message)


def _check_start(state: FunctionStatus, place_without_image: str) -> Iterator[Condition]:
    if place_without_image and not (state.running or state.replicas or is_stopped(state)):
        message = f"Can't start: its image is gone from {one_line(place_without_image)}"
        yield Condition("bad", "start", f"{message}. Deploy it again")
    elif state.cannot_wake and state.wanted == 0 and (state.adopted or not is_stopped(state)):
        yield Condition("bad", "start", f"Can't wake: {one_line(state.cannot_wake)}")
    elif reason := start_failure(state):
        # For an adopted service, this names the last version that has served.
        is_new = state.cannot_wake and reason not in state.cannot_wake
        detail = f"; {one_line(state.cannot_wake or '')}" if is_new else ""
        yield Condition("bad", "start", f"Can't start: {one_line(reason)}{detail}")
    elif _is_start_overdue(state):
        yield Condition("bad", "start", "No replica is ready, so calls get no response")
    elif state.adopted and state.cannot_wake:  # it runs, but its version may never have served
        reason = one_line(state.cannot_wake)
        yield Condition("note", "warning", reason[:1].upper() + reason[1:])


def _is_start_overdue(state: FunctionStatus) -> bool:
    """Whether calls have met no replica for longer than a start takes.

    A start fails only after its timeout, which may be minutes, and each new version restarts that.
    """
    missing_s = state.without_replica_s
    if missing_s is None or state.adopted or state.routed is False or state.crash_loop:
        return False
    # A client may give up before its call is seen in the queue.
    has_calls = state.queued or (state.last_call_s is not None and state.last_call_s < missing_s)
    return bool(has_calls) and missing_s >= max(DOWN_THRESHOLD_S, 2 * (state.start_s or 0.0))


def _check_health(state: FunctionStatus) -> Iterator[Condition]:
    problem = one_line(state.health_problem)
    if state.is_unhealthy:
        yield Condition("bad", "unhealthy", f"Unhealthy: {problem}")
    elif state.unhealthy:
        replicas = f"{state.unhealthy} of {state.serving} replicas"
        yield Condition("note", "unhealthy", f"{replicas} unhealthy: {problem}")


def _check_deadlock(name: str, state: FunctionStatus) -> Iterator[Condition]:
    others = [other for other in state.circle if other != name]
    if others:
        names = f"{name} and {others[0]}"
        if more := len(others) - 1:  # not named, because the client may lack permission to see them
            names = f"{name}, {others[0]} and {more} more"
        message = f"{names} wait for each other (deadlock)"
        yield Condition("bad", "circle", message, cause=others[0])
    elif state.circle:
        yield Condition("bad", "circle", f"{name} waits for itself (deadlock)")


def _check_errors(
    name: str, state: FunctionStatus, latency: Latency, failing: Mapping[str, FunctionStatus]
) -> Iterator[Condition]:
    errors = state.recent.errors
    calls = state.recent.calls
    if not errors or start_failure(state):
        return
    error = one_line(state.recent.error)
    reason = f": {error}" if error else ""
    if name not in failing:
        total = f"{calls} call{'' if calls == 1 else 's'}"
        if calls < MIN_SAMPLES:  # too few calls to diagnose, so only report the counts
            yield Condition("note", "errors", f"{errors} of {total} failed{reason}")
        elif is_failing(errors, calls):
            last = f"none of the last {state.recent.good}"
            yield Condition("note", "errors", f"{errors} of {total} failed, but {last}{reason}")
        return
    summary = "Every call fails"
    if errors < calls:
        summary = f"{max(1, 100 * errors // calls)} % fail"
    for other in latency.spent:
        if other in failing and other != name and _is_propagated(error, other, failing[other]):
            yield Condition("bad", "errors", f"{summary} because of {other}", cause=other)
            return
    since = latency.failing_since
    when = f" since version {since}" if since else ""
    yield Condition("bad", "errors", f"{summary}{when}{reason}", since=since)


def _check_refusals(state: FunctionStatus) -> Iterator[Condition]:
    """Only a note, because all requests may have come from a scanner."""
    calls = state.recent.calls
    if calls >= MIN_ERRORS and state.recent.client_errors == calls:
        yield Condition("note", "refused", f"All {calls} requests got a status of 4xx")


def _check_admission(state: FunctionStatus) -> Iterator[Condition]:
    """Only a note, because the policies may be refusing exactly whom they should."""
    refused, calls = state.recent.refused, state.recent.calls
    if refused >= MIN_ERRORS and refused > calls:
        summary = f"Refused {refused} of {refused + calls} requests"
        reason = f": {one_line(state.recent.refusal)}" if state.recent.refusal else ""
        yield Condition("note", "denied", f"{summary}{reason}")


def _check_abandoned(state: FunctionStatus) -> Iterator[Condition]:
    abandoned, calls = state.recent.abandoned, state.recent.calls
    if abandoned >= MIN_ERRORS and 2 * abandoned > calls:
        message = f"{abandoned} of {calls} requests got no response"
        yield Condition("bad" if calls >= MIN_SAMPLES else "note", "abandoned", message)


def _check_steps(state: FunctionStatus) -> Iterator[Condition]:
    """Only a note, because a workflow may expect a step's error, and handle it."""
    failures, calls = state.recent.step_failures, state.recent.calls
    if failures and (calls < MIN_SAMPLES or is_failing(failures, calls)):
        total = f"{calls} call{'' if calls == 1 else 's'}"
        yield Condition("note", "steps", f"A step failed in {failures} of {total}")


def _has_recovered(state: FunctionStatus) -> bool:
    recent = state.recent
    return has_recovered(recent.errors, recent.calls, recent.good)


def _is_propagated(error: str, callee: str, state: FunctionStatus) -> bool:
    """Whether `error` names the function `callee`, or contains that function's own error."""
    callee_error = one_line(state.recent.error or start_failure(state))
    is_named = re.search(rf"(?<![\w-]){re.escape(callee)}(?![\w-])", error)
    return bool(is_named) or bool(callee_error and callee_error in error)


def _check_reports(reports: Iterable[HealthReport]) -> Iterator[Condition]:
    for kind, _, reason, *_ in reports:
        if kind == "schedule":
            message = f"Can't run its schedule: {reason}" if reason else "Has missed its schedule"
            yield Condition("bad", "schedule", message)
        elif kind == "due":
            message = "Due jobs don't start"
            yield Condition("bad", "due", f"{message}, because {reason}" if reason else message)


def _check_blocked_schedule(reason: str) -> Iterator[Condition]:
    if reason:
        yield Condition("slow", "blocked", f"Its schedule {reason}")


def _check_failed_jobs(dead: int) -> Iterator[Condition]:
    if dead:
        yield Condition("bad", "jobs", f"{dead} failed job{'' if dead == 1 else 's'}")


def _check_push(node: str | None) -> Iterator[Condition]:
    """`node` is None unless a failed push has pinned the function. It is empty if unknown."""
    if node is not None:
        message = f"Runs only on {one_line(node) or 'one node'}, because its push failed"
        yield Condition("bad", "unpushed", f"{message}. Deploy it again")


def _check_queue(state: FunctionStatus) -> Iterator[Condition]:
    is_explained = start_failure(state) or _is_start_overdue(state) or state.circle
    reason = "" if is_explained else _queue_reason(state)
    has_queue = (state.waiting_s or 0.0) >= QUEUE_WAIT_THRESHOLD_S and not is_explained
    if has_queue and (calls := state.queued - state.queued_jobs):
        yield Condition("slow", "waiting", f"{_waiting(calls, 'call')}{reason}")
    jobs = state.waiting_jobs
    backlogs = []
    if jobs and jobs.due_age_s >= QUEUE_WAIT_THRESHOLD_S:
        waiting = f"{_waiting(jobs.due, 'job')} ({_oldest(jobs.due_age_s)})"
        backlogs.append(Condition("slow", "backlog", f"{waiting}{reason}"))
    elif has_queue and state.queued_jobs:
        waiting = f"{'' if jobs else 'At least '}{_waiting(state.queued_jobs, 'job')}"
        backlogs.append(Condition("slow", "backlog", f"{waiting}{reason}"))
    if jobs and jobs.held_age_s >= QUEUE_WAIT_THRESHOLD_S:
        waiting = f"{_waiting(jobs.held, 'job')} for a concurrency key"
        backlogs.append(Condition("slow", "held", f"{waiting} ({_oldest(jobs.held_age_s)})"))
    # The larger one first, because `funker ls` cuts long lines off.
    yield from reversed(backlogs) if jobs and jobs.held > jobs.due else backlogs


def _check_usage(state: FunctionStatus) -> Iterator[Condition]:
    if state.saturation:
        yield Condition("slow", "saturated", f"Saturated: {state.saturation}")
    if state.cpu_target and state.unmeasured_nodes:
        nodes = one_line(", ".join(state.unmeasured_nodes))
        yield Condition("slow", "unmeasured", f"CPU use unknown on {nodes}, so it counts as full")


def _check_job_rate(state: FunctionStatus) -> Iterator[Condition]:
    if state.waiting_jobs and state.waiting_jobs.throttled and state.policy:
        jobs = _waiting(state.waiting_jobs.throttled, "job")
        yield Condition("note", "throttled", f"{jobs} for the job rate of {state.policy.job_rate}")


def _queue_reason(state: FunctionStatus) -> str:
    """Return the clause that says why no replica is free, or "" if that is unknown."""
    scaling = state.scaling or {}
    reasons = _ADOPTED_QUEUE_REASONS if state.adopted else _QUEUE_REASONS
    limit = scaling.get("limit", "")
    if state.awaits_replacement and not state.serving:  # also without an autoscaler
        limit = "draining"
    reason = reasons.get(limit, "").format_map(scaling)
    if state.policy and (maximum := state.policy.max_inflight) and state.inflight >= maximum:
        reason = f"because --max-inflight is {maximum}"
    if is_stopped(state):
        reason = f"because the {'service' if state.adopted else 'function'} is stopped"
    return f", {reason}" if reason else ""


def _waiting(number: int, noun: str) -> str:
    return f"1 {noun} waits" if number == 1 else f"{number} {noun}s wait"


def _oldest(age_s: float) -> str:
    if age_s < 120:
        return f"oldest: {int(age_s)} s"
    return f"oldest: {int(age_s // 60)} min" if age_s < 7200 else f"oldest: {int(age_s // 3600)} h"


def _recovered_at(
    name: str, latencies: Mapping[str, Latency], callers: tuple[str, ...] = ()
) -> float:
    """Return when a slow version of this function or of its bottleneck was replaced, or 0."""
    latency = latencies.get(name, UNKNOWN)
    if latency.recovered_at and not latency.is_slower:
        return latency.recovered_at
    if name in callers or name not in latencies or latency.is_slower is False:
        return 0.0
    return _recovered_at(latency.bottleneck, latencies, (*callers, name))


def _check_recovery(latency: Latency, at: float) -> Iterator[Condition]:
    is_own = latency.recovered_at == at and not latency.is_slower
    cause = "" if is_own else latency.bottleneck
    reason = f"because of {cause}" if cause else f"in version {latency.slow_version}"
    since = f"{datetime.fromtimestamp(at, UTC):%H:%M} UTC"
    yield Condition(
        "note", "recovering", f"Was slow {reason}. Recovering since {since}", cause, at=at
    )


def check_unused(state: FunctionStatus, last_at: float, now: float) -> Iterator[Condition]:
    """Yield a condition if a function is unused. `last_at` is its last stored call's time, or 0."""
    if state.adopted and not (state.http and (last_at or state.last_call_s is not None)):
        return  # it may have been in use long before it was adopted, or without the gateway
    router_idle_s = now if state.last_call_s is None else state.last_call_s
    idle_s = min(now - (last_at or state.created or 0.0), router_idle_s)
    if idle_s < UNUSED_THRESHOLD_S or state.inflight or state.queued:
        return
    hours = int(idle_s // 3600)
    message = f"No calls for {hours} h" if hours < 48 else f"No calls for {hours // 24} days"
    if not last_at and state.last_call_s is None:
        message = "Never called" if idle_s < HISTORY_RETENTION_S else "No calls for a week or more"
    yield Condition("note", "quiet", message)


def _check_latency(name: str, latency: Latency, slow: set[str]) -> Iterator[Condition]:
    bottleneck = latency.bottleneck
    median_ms = latency.median_ms
    baseline_ms = latency.baseline_ms
    if bottleneck in slow and bottleneck != name and latency.is_slower is not False:
        message = f"Slow because of {bottleneck}"
        yield Condition("slow", "slow", message, bottleneck, 0, median_ms, baseline_ms)
    elif latency.is_slower:
        since = latency.slower_since
        when = f" since version {since}" if since else ""
        reasons = {
            QUEUE_KEY: ", because calls wait for a free replica",
            COLD_START_KEY: ", because calls wait for cold starts",
        }
        message = f"Slow{when}{reasons.get(bottleneck, '')}"
        yield Condition("slow", "slow", message, "", since, median_ms, baseline_ms)


def is_stopped(state: FunctionStatus) -> bool:
    """Whether the function is fixed at zero replicas, so that calls don't start any."""
    is_fixed = state.scaling is None or bool(state.scaling.get("pinned"))
    return state.wanted == 0 and is_fixed


def _check_kept_awake(state: FunctionStatus) -> Iterator[Condition]:
    if not (state.sleeps and state.wanted and state.scaling):
        return
    if until := state.scaling.get("held_until"):
        end = f"{datetime.fromtimestamp(until, UTC):%H:%M} UTC"
        yield Condition("note", "awake", f"Kept awake by `funker wake` until {end}", at=until)
    if hours := state.scaling.get("awake_hours"):
        yield Condition("note", "awake", f"In its awake hours: {hours}")
    idle_cores = state.scaling.get("idle_cores")
    is_unused = not (state.recent.calls or state.inflight)
    if idle_cores and is_unused and ((state.usage or {}).get("cores") or 0) >= idle_cores:
        yield Condition("note", "awake", f"Kept awake by using more than {idle_cores:.2g} cores")


def _lacks_ready_replica(state: FunctionStatus) -> bool:
    """Whether all replicas are silent, or none has been at the router for a while."""
    if state.adopted or state.routed is False or not state.wanted:
        return False
    if state.replicas:
        return all(replica.state in ("suspect", "refused") for replica in state.replicas)
    return (state.without_replica_s or 0.0) >= NO_REPLICA_THRESHOLD_S


def _check_no_replicas(state: FunctionStatus) -> Iterator[Condition]:
    if (state.running or state.recent.calls) and _lacks_ready_replica(state):
        yield Condition("note", "starting", "No replica is ready")
    elif (
        state.running or state.free or state.busy
    ):  # the router may see replicas before the backend
        return
    elif state.wanted == 0:
        if not is_stopped(state):
            waker = _WAKERS.get((state.adopted or {}).get("kind", "function"))
            yield Condition("note", "asleep", f"Asleep. {waker}" if waker else "Asleep")
        elif state.adopted:
            yield Condition("note", "stopped", "Stopped")
        else:
            yield Condition("note", "stopped", "Stopped. Calls wait until it is scaled up")
    elif state.wanted and not state.recent.calls:  # with recent calls, it is between two of them
        yield Condition("note", "starting", "Starting")
