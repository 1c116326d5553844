"""Diagnoses the conditions of functions, for every place that shows them. Pure.

Latency and errors propagate from a function to its callers. Slow and failing functions are
therefore identified first, so that a caller's condition can name its root cause.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import get_args

from funker.protocol.conditions import (
    OBSTACLES,
    SHORTAGES,
    WARNINGS,
    Condition,
    Level,
    message_of,
    messages_of,
)
from funker.protocol.status import FunctionStatus
from funker.telemetry.error_rates import MIN_ERRORS, MIN_SAMPLES, has_recovered, is_failing
from funker.telemetry.latency_regression import (
    QUEUE_KEY,
    UNKNOWN,
    Latency,
)
from funker.telemetry.rollups import COLD_START_KEY

_LEVELS = get_args(Level)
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
#: Kinds of reported conditions that count only after `DOWN_THRESHOLD_S`, as a restart causes them.
_DELAYED_KINDS = ("store", "registry", "address", "certificates", "node", "schedule", "due")
#: Why calls are queued, by the autoscaler's `limit`.
_QUEUE_REASONS = {
    "max": "because --max is {max}",
    "draining": "because a replica is stopping, and its replacement isn't up yet",
    "engine": "because replicas can't start faster",
    "machine": "because the machine is at capacity",
}
_ADOPTED_QUEUE_REASONS = {**_QUEUE_REASONS, "max": "because funker.scale.max is {max}"}
#: Stands for a function that the viewer may not see.
_HIDDEN_CAUSE = "another function"
#: What wakes a sleeping function, or an adopted service of each kind.
_WAKERS = {
    "function": "The next call wakes it",
    "web": "The next request wakes it",
    "worker": "It wakes when its query is above zero",
    "companion": "It wakes with the services that need it",
}


def diagnose_functions(
    functions: Mapping[str, FunctionStatus],
    latencies: Mapping[str, Latency] = {},
    dead_jobs: Mapping[str, int] = {},
    reports: Iterable[Condition] = (),
    awaiting: Mapping[str, int] = {},
) -> dict[str, list[Condition]]:
    """Return the conditions of each function, worst first. `reports` are those of the router."""
    reported: dict[str, dict[str, Condition]] = {}
    for report in confirmed(reports):  # each process of the job service reports the same
        reported.setdefault(report.subject, {})[report.kind] = report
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
        own = reported.get(name, {})
        image = own.pop("image", None)
        conditions = [
            *_check_crash_loop(name, state),
            *_check_start(state, image.message if image else ""),
            *_check_health(state),
            *_check_deadlock(name, state),
            *_check_errors(name, state, latency, failing),
            *_check_abandoned(state),
            *own.values(),
            *_check_failed_jobs(dead_jobs.get(name, 0)),
            *_check_queue(state),
            *_check_usage(state),
            *(
                _check_recovery(latency, recovered[name])
                if name in recovered
                else _check_latency(name, latency, slow)
            ),
        ]
        conditions.sort(key=lambda condition: _LEVELS.index(condition.level))
        without_replicas = () if conditions else _check_no_replicas(state)
        conditions += [*_check_admission(state), *without_replicas]
        conditions += _check_refusals(state)
        conditions += _check_steps(state)
        conditions += _check_job_rate(state)
        conditions += _check_kept_awake(state)
        conditions += check_warnings(state.conditions, conditions)
        if state.rolled_back:
            rollback = Condition("note", "rollback", one_line(state.rolled_back))
            conditions.append(rollback._replace(instance=state.rollback_id or ""))
        if waiting_jobs := awaiting.get(name):
            jobs = _waiting(waiting_jobs, "job")
            conditions.append(Condition("note", "answers", f"{jobs} for a signal"))
        by_function[name] = [condition._replace(subject=name) for condition in conditions]
    return by_function


def confirmed(reports: Iterable[Condition]) -> Iterator[Condition]:
    """Yield the reported conditions that have lasted long enough, each with one line of text."""
    for report in reports:
        if report.kind not in _DELAYED_KINDS or report.age_s >= DOWN_THRESHOLD_S:
            yield report._replace(message=one_line(report.message))


def check_warnings(causes: Iterable[Condition], found: Sequence[Condition]) -> list[Condition]:
    """Return one note with all causes, unless one of the `found` conditions is their effect."""
    messages = messages_of(causes, *SHORTAGES, *WARNINGS)
    if not messages or any(condition.kind in ("start", "crash") for condition in found):
        return []
    return [Condition("note", "warning", f"Warning: {'; '.join(map(one_line, messages))}")]


def start_failure(state: FunctionStatus) -> str:
    """Return why no replica can serve calls, or "" if some can."""
    # An adopted service has no start timeout, so only waiting requests show that it takes too long.
    if state.unready and not state.replicas and (state.waiting_s or 0.0) >= DOWN_THRESHOLD_S:
        return f"its task isn't ready: {state.unready}"
    # With container isolation, a healthy function may have no replica between two calls.
    if state.failing or state.running or state.replicas:
        return state.failing or ""
    if state.wanted:
        return message_of(state.conditions, *SHORTAGES)
    return message_of(state.conditions, "last_start")


def one_line(text: str) -> str:
    """Return the first line without control characters."""
    line = text.strip().partition("\n")[0]
    return " ".join("".join(char if char.isprintable() else " " for char in line).split())


def _check_crash_loop(name: str, state: FunctionStatus) -> Iterator[Condition]:
    if loop := state.crash_loop:  # no counts in the message, because it becomes a metric label
        message = f"In a crash loop: the process {one_line(loop.how)}"
        counts = f"{loop.crashes} times in a row, the last after {loop.uptime_s:.0f} s"
        yield Condition("bad", "crash", message, f"{counts}. `funker logs {name}` shows each crash")


def _check_start(state: FunctionStatus, missing_image: str) -> Iterator[Condition]:
    obstacle = one_line(message_of(state.conditions, *OBSTACLES))
    if missing_image and not (state.running or state.replicas or is_stopped(state)):
        yield Condition("bad", "start", f"Can't start: {missing_image}")
    elif obstacle and state.wanted == 0 and (state.adopted or not is_stopped(state)):
        yield Condition("bad", "start", f"Can't wake: {obstacle}")
    elif reason := one_line(start_failure(state)):
        # For an adopted service, this names the last version that has served.
        other = one_line(message_of(state.conditions, "volume", "wake"))
        detail = "" if other in ("", reason) else f"; {other}"
        yield Condition("bad", "start", f"Can't start: {reason}{detail}")
    elif _is_start_overdue(state):
        yield Condition("bad", "start", "No replica is ready, so calls get no response")
    elif state.adopted and obstacle:  # it runs, but its version may never have served
        yield Condition("note", "warning", obstacle[:1].upper() + obstacle[1:])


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
    hint = (
        "more replicas only postpone that. Let a function return without waiting, for example with "
        "`funker.submit` instead of `funker.call`"
    )
    if others:
        more = len(others) - 1  # not named, because the client may lack permission to see them
        message, redacted = (
            f"{name}, {other} and {more} more wait for each other (deadlock)"
            if more
            else f"{name} and {other} wait for each other (deadlock)"
            for other in (others[0], _HIDDEN_CAUSE)
        )
        yield Condition("bad", "circle", message, hint, cause=others[0], redacted=redacted)
    elif state.circle:
        yield Condition("bad", "circle", f"{name} waits for itself (deadlock)", hint)


def _caused_by(cause: str, condition: Condition, suffix: str = "") -> Condition:
    """Continue the message with the function that causes the condition, and with `suffix`."""
    message, redacted = (
        f"{condition.message} because of {name}{suffix}" for name in (cause, _HIDDEN_CAUSE)
    )
    return condition._replace(message=message, cause=cause, redacted=redacted)


def _quoting(error: str, condition: Condition) -> Condition:
    """Continue the message with the error of a call, which may have been anybody's."""
    message = ": ".join(filter(None, (condition.message, one_line(error))))
    return condition._replace(message=message, redacted=condition.message)


def _check_errors(
    name: str, state: FunctionStatus, latency: Latency, failing: Mapping[str, FunctionStatus]
) -> Iterator[Condition]:
    errors = state.recent.errors
    calls = state.recent.calls
    if not errors or start_failure(state):
        return
    error = one_line(state.recent.error)
    hint = f"`funker calls {name} --failed` lists them"
    if name not in failing:
        total = f"{calls} call{'' if calls == 1 else 's'}"
        if calls < MIN_SAMPLES:  # too few calls to diagnose, so only report the counts
            yield _quoting(error, Condition("note", "errors", f"{errors} of {total} failed", hint))
        elif is_failing(errors, calls):
            message = f"{errors} of {total} failed, but none of the last {state.recent.good}"
            yield _quoting(error, Condition("note", "errors", message, hint))
        return
    summary = "Every call fails"
    if errors < calls:
        summary = f"{max(1, 100 * errors // calls)} % fail"
    for other in latency.spent:
        if other in failing and other != name and _is_propagated(error, other, failing[other]):
            yield _caused_by(other, Condition("bad", "errors", summary, hint))
            return
    since = latency.failing_since
    when = f" since version {since}" if since else ""
    yield _quoting(error, Condition("bad", "errors", f"{summary}{when}", hint, since=since))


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
        yield _quoting(state.recent.refusal, Condition("note", "denied", summary))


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


def _check_failed_jobs(dead: int) -> Iterator[Condition]:
    if dead:
        yield Condition("bad", "jobs", f"{dead} failed job{'' if dead == 1 else 's'}")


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
        message = f"CPU use unknown on {nodes}, so it counts as full"
        reasons = (f"{node} isn't measured: {why}" for node, why in state.unmeasured_nodes.items())
        yield Condition("slow", "unmeasured", message, "; ".join(reasons))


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
    suffix = ". Recovering"
    if is_own:
        message = f"Was slow in version {latency.slow_version}{suffix}"
        yield Condition("note", "recovering", message, at=at)
    else:
        was_slow = Condition("note", "recovering", "Was slow", at=at)
        yield _caused_by(latency.bottleneck, was_slow, suffix)


def check_unused(
    name: str, state: FunctionStatus, last_at: float, now: float
) -> Iterator[Condition]:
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
    yield Condition("note", "quiet", message, subject=name)


def _check_latency(name: str, latency: Latency, slow: set[str]) -> Iterator[Condition]:
    bottleneck = latency.bottleneck
    slower = Condition(
        "slow", "slow", "Slow", median_ms=latency.median_ms, was_ms=latency.baseline_ms
    )
    if bottleneck in slow and bottleneck != name and latency.is_slower is not False:
        yield _caused_by(bottleneck, slower)
    elif latency.is_slower:
        since = latency.slower_since
        when = f" since version {since}" if since else ""
        reasons = {
            QUEUE_KEY: ", because calls wait for a free replica",
            COLD_START_KEY: ", because calls wait for cold starts",
        }
        yield slower._replace(message=f"Slow{when}{reasons.get(bottleneck, '')}", since=since)


def is_stopped(state: FunctionStatus) -> bool:
    """Whether the function is fixed at zero replicas, so that calls don't start any."""
    is_fixed = state.scaling is None or bool(state.scaling.get("pinned"))
    return state.wanted == 0 and is_fixed


def _check_kept_awake(state: FunctionStatus) -> Iterator[Condition]:
    if not (state.sleeps and state.wanted and state.scaling):
        return
    if until := state.scaling.get("held_until"):
        yield Condition("note", "awake", "Kept awake by `funker wake`", at=until)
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
