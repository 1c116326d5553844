"""Diagnoses the conditions of functions, as status messages for `funker ls` and the dashboard. Pure.

Latency and errors propagate from a function to its callers. Slow and failing functions are
therefore identified first, so that a caller's condition can name its root cause.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any, NamedTuple, Self

from funker.protocol.status import NO_START, Fact, FunctionStatus
from funker.telemetry.latency_regression import FEWEST, QUEUE, UNKNOWN, Pace, is_failing, is_over
from funker.telemetry.rollups import START

#: Severities, worst first. `bad`: calls fail. `slow`: latency is high. `note`: informational.
LEVELS = ("bad", "slow", "note")
#: Queued calls are reported after waiting this long, which is about the time to start a replica.
PATIENCE_S = 1.0
#: A component or activity counts as down after this long. A controller restart takes up to 20 s.
STOPPED_S = 30.0
#: Seconds without calls that are worth a word, and for which calls are remembered.
QUIET_S, KNOWN_S = 3600.0, 7 * 86_400.0
#: Kinds of troubles in which nothing runs any more.
STOPPED = ("start", "crash", "circle", "schedule", "due")
#: What keeps calls waiting, by the autoscaler's `limit`.
_LIMITS = {
    "max": "as --max is {max}",
    "engine": "as replicas can't start faster",
    "machine": "as the machine has no more room",
}


class Trouble(NamedTuple):
    """One condition of a function. The field names and the values of `kind` appear in JSON."""

    #: One of `LEVELS`.
    level: str
    #: `start`, `crash`, `circle` (deadlock), `errors`, `schedule`, `due`, `jobs`, `waiting`,
    #: `slow`, `recovering`, `rollback`, `answers` (jobs wait for a signal), `quiet` (no calls), or
    #: for a healthy function without replicas `stopped`, `asleep` or `starting`.
    kind: str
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
    def says_here(self) -> str:
        """The status message, with its time converted to the local time zone."""
        if not self.at:
            return self.says
        here = f"{datetime.fromtimestamp(self.at, UTC).astimezone():%H:%M}"
        return re.sub(r"\d\d:\d\d UTC$", here, self.says)

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(**{name: fields[name] for name in cls._fields if name in fields})

    def to_json(self) -> dict[str, Any]:
        return self._asdict()


def troubles(
    functions: Mapping[str, FunctionStatus],
    paces: Mapping[str, Pace] = {},
    dead_jobs: Mapping[str, int] = {},
    facts: Iterable[Fact] = (),
    awaiting: Mapping[str, int] = {},
) -> dict[str, list[Trouble]]:
    """Return the conditions of each function, worst first."""
    facts = [each for each in facts if each.function and each.age_s >= STOPPED_S]
    failing = {
        name: state
        for name, state in functions.items()
        if broken(state)
        or (is_failing(state.recent.errors, state.recent.calls) and not _is_over(state))
    }
    slow = {name for name, each in paces.items() if each.is_slower}
    mended = {name: at for name in paces if (at := _mended_at(name, paces))}
    found = {}
    for name, state in functions.items():
        its_pace = paces.get(name, UNKNOWN)
        about = [
            *_about_crashes(state),
            *_about_start(state),
            *_about_circle(name, state),
            *_about_errors(name, state, its_pace, failing),
            *_about_stopped(each for each in facts if each.function == name),
            *_about_jobs(dead_jobs.get(name, 0)),
            *_about_waiting(state),
            *(
                _about_recovery(its_pace, mended[name])
                if name in mended
                else _about_pace(name, its_pace, slow)
            ),
        ]
        about.sort(key=lambda trouble: LEVELS.index(trouble.level))
        found[name] = about or [*_about_rest(state)]
        if state.rolled_back:
            found[name].append(Trouble("note", "rollback", one_line(state.rolled_back)))
        if number := awaiting.get(name):
            jobs = "1 job waits" if number == 1 else f"{number} jobs wait"
            found[name].append(Trouble("note", "answers", f"{jobs} for a signal"))
    return found


def broken(state: FunctionStatus) -> str:
    """Return why no replica can serve calls, or "" if some can."""
    problem = state.problem or ""
    is_missing = state.wanted or problem.startswith(NO_START)
    # With container isolation, a healthy function may have no replica between two calls.
    starved = is_missing and not (state.running or state.replicas or state.warned)
    return state.failing or (problem if starved else "")


def one_line(text: str) -> str:
    """Return the first line without control characters."""
    line = text.strip().partition("\n")[0]
    return " ".join("".join(one if one.isprintable() else " " for one in line).split())


def _about_crashes(state: FunctionStatus) -> Iterator[Trouble]:
    if state.crash_loop:  # no counts in the message, because it becomes a metric label
        says = f"In a crash loop: the process {one_line(state.crash_loop.how)}"
        yield Trouble("bad", "crash", says)


def _about_start(state: FunctionStatus) -> Iterator[Trouble]:
    if why := broken(state):
        yield Trouble("bad", "start", f"Can't start: {one_line(why)}")


def _about_circle(name: str, state: FunctionStatus) -> Iterator[Trouble]:
    others = [other for other in state.circle if other != name]
    if others:
        who = f"{name} and {others[0]}"
        if more := len(others) - 1:  # not named, because the client may lack permission to see them
            who = f"{name}, {others[0]} and {more} more"
        yield Trouble("bad", "circle", f"{who} wait for each other", cause=others[0])
    elif state.circle:
        yield Trouble("bad", "circle", f"{name} waits for itself (deadlock)")


def _about_errors(
    name: str, state: FunctionStatus, its_pace: Pace, failing: Mapping[str, FunctionStatus]
) -> Iterator[Trouble]:
    errors = state.recent.errors
    calls = state.recent.calls
    if not errors or broken(state):
        return
    error = one_line(state.recent.error)
    reason = f": {error}" if error else ""
    if name not in failing:
        number = f"{calls} call{'' if calls == 1 else 's'}"
        if calls < FEWEST:  # too few calls to diagnose, so only report the counts
            yield Trouble("note", "errors", f"{errors} of {number} failed{reason}")
        elif is_failing(errors, calls):
            last = f"none of the last {state.recent.good}"
            yield Trouble("note", "errors", f"{errors} of {number} failed, but {last}{reason}")
        return
    share = "Every call fails"
    if errors < calls:
        share = f"{max(1, 100 * errors // calls)} % fail"
    for other in its_pace.spent:
        if other in failing and other != name and _passes_on(error, other, failing[other]):
            yield Trouble("bad", "errors", f"{share}, because {other} does", cause=other)
            return
    since = its_pace.failing_since
    when = f" since version {since}" if since else ""
    yield Trouble("bad", "errors", f"{share}{when}{reason}", since=since)


def _is_over(state: FunctionStatus) -> bool:
    recent = state.recent
    return is_over(recent.errors, recent.calls, recent.good)


def _passes_on(error: str, other: str, state: FunctionStatus) -> bool:
    """Whether `error` names the function `callee`, or contains that function's own error."""
    theirs = one_line(state.recent.error or broken(state))
    return other in error or bool(theirs and theirs in error)


def _about_stopped(facts: Iterable[Fact]) -> Iterator[Trouble]:
    for kind, _, why, _ in facts:
        if kind == "schedule":
            says = f"Can't run its schedule: {why}" if why else "Has missed its schedule"
            yield Trouble("bad", "schedule", says)
        elif kind == "due":
            says = "Due jobs don't start"
            yield Trouble("bad", "due", f"{says}, as {why}" if why else says)


def _about_jobs(dead: int) -> Iterator[Trouble]:
    if dead:
        yield Trouble("bad", "jobs", f"{dead} failed job{'' if dead == 1 else 's'}")


def _about_waiting(state: FunctionStatus) -> Iterator[Trouble]:
    is_explained = broken(state) or state.circle
    if state.queued and (state.waiting_s or 0.0) >= PATIENCE_S and not is_explained:
        scaling = state.scaling or {}
        why = _LIMITS.get(scaling.get("limit", ""), "").format_map(scaling)
        if is_stopped(state):
            why = "as the function is stopped"
        waiting = "1 call waits" if state.queued == 1 else f"{state.queued} calls wait"
        yield Trouble("slow", "waiting", f"{waiting}, {why}" if why else waiting)


def _mended_at(name: str, paces: Mapping[str, Pace], callers: tuple[str, ...] = ()) -> float:
    """Return when a slow version of this function or of its bottleneck was replaced, or 0."""
    its_pace = paces.get(name, UNKNOWN)
    if its_pace.mended_at and not its_pace.is_slower:
        return its_pace.mended_at
    if name in callers or name not in paces or its_pace.is_slower is False:
        return 0.0
    return _mended_at(its_pace.main_part, paces, (*callers, name))


def _about_recovery(its_pace: Pace, at: float) -> Iterator[Trouble]:
    is_own = its_pace.mended_at == at and not its_pace.is_slower
    cause = "" if is_own else its_pace.main_part
    why = f"because of {cause}" if cause else f"in version {its_pace.slow_version}"
    since = f"{datetime.fromtimestamp(at, UTC):%H:%M} UTC"
    yield Trouble("note", "recovering", f"Was slow {why}. Recovering since {since}", cause, at=at)


def about_quiet(state: FunctionStatus, last_at: float, now: float) -> Iterator[Trouble]:
    """Yield a condition if a function is unused. `last_at` is its last stored call's time, or 0."""
    heard_s = now if state.last_call_s is None else state.last_call_s
    quiet_s = min(now - (last_at or state.created or 0.0), heard_s)
    if quiet_s < QUIET_S or state.inflight or state.queued:
        return
    hours = int(quiet_s // 3600)
    says = f"No calls for {hours} h" if hours < 48 else f"No calls for {hours // 24} days"
    if not last_at and state.last_call_s is None:
        says = "Never called" if quiet_s < KNOWN_S else "No calls for a week or more"
    yield Trouble("note", "quiet", says)


def _about_pace(name: str, its_pace: Pace, slow: set[str]) -> Iterator[Trouble]:
    part = its_pace.main_part
    now_ms = its_pace.median_ms
    was_ms = its_pace.was_ms
    if part in slow and part != name and its_pace.is_slower is not False:
        yield Trouble("slow", "slow", f"Slow, because {part} is", part, 0, now_ms, was_ms)
    elif its_pace.is_slower:
        since = its_pace.slower_since
        when = f" since version {since}" if since else ""
        why = {QUEUE: ", as calls wait for a free replica", START: ", as calls wait for a start"}
        yield Trouble("slow", "slow", f"Slow{when}{why.get(part, '')}", "", since, now_ms, was_ms)


def is_stopped(state: FunctionStatus) -> bool:
    """Whether the function is fixed at zero replicas, so that calls don't start any."""
    is_fixed = state.scaling is None or bool(state.scaling.get("pinned"))
    return state.wanted == 0 and is_fixed


def _about_rest(state: FunctionStatus) -> Iterator[Trouble]:
    if state.running or state.free or state.busy:  # the router may see replicas before the backend
        return
    if state.wanted == 0:
        if is_stopped(state):
            yield Trouble("note", "stopped", "Stopped. Calls wait until it is scaled up")
        else:
            yield Trouble("note", "asleep", "Asleep. The next call wakes it")
    elif state.wanted and not state.recent.calls:  # with recent calls, it is between two of them
        yield Trouble("note", "starting", "Starting")
