"""Selects the conditions that notifications report, and words each as one line. Pure.

A problem is a condition of the controller, a function's condition of level `bad`, or an automatic
rollback. Previews are left out. A condition also disappears from the status when the component that
reports it stops responding, so an observation records which components have responded.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from enum import Enum, auto
from itertools import chain
from typing import NamedTuple

from funker.admin.dashboard_api import FailedJobCounts, FailureCount
from funker.names.environments import Environment, Environments
from funker.protocol.conditions import Condition, ConditionKey
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.telemetry.controller_conditions import (
    diagnose_controller,
    router_down,
)
from funker.telemetry.function_conditions import (
    DOWN_THRESHOLD_S,
    diagnose_functions,
    one_line,
)

#: A component's report is current up to this age. Components report at least every 5 s.
MAX_REPORT_AGE_S = 15.0
#: A problem's text is truncated to this length, so that five fit into Discord's 2000 characters.
MAX_TEXT_CHARS = 300
#: The length of a rollback's message in its key, up to release 0.4.0.
_FORMER_ROLLBACK_CHARS = 165


class Source(Enum):
    """A component whose response shows that a problem is absent."""

    ENGINE = auto()
    ROUTER = auto()
    #: A router that has run long enough to detect components that don't report.
    SETTLED_ROUTER = auto()
    RECONCILER = auto()
    JOB_SERVICE = auto()
    JOB_STORE = auto()


_OUTAGE_KINDS = ("start", "crash", "circle", "errors", "unhealthy")
#: The sources of a function's conditions, except for those that concern jobs.
_FUNCTION_SOURCES = frozenset({Source.ENGINE, Source.SETTLED_ROUTER, Source.RECONCILER})
#: The sources of each kind of problem, by whether it concerns a function. Other kinds need all.
_SOURCES: Mapping[tuple[bool, str], frozenset[Source]] = {
    (False, "engine"): frozenset({Source.ENGINE}),
    (False, "router"): frozenset({Source.ROUTER}),
    (False, "gateway"): frozenset({Source.SETTLED_ROUTER}),
    (False, "reconciler"): frozenset({Source.RECONCILER}),
    (False, "jobs"): frozenset({Source.JOB_SERVICE}),
    (False, "store"): frozenset({Source.JOB_STORE}),
    (False, "backup"): frozenset({Source.ENGINE, Source.RECONCILER}),
    **{(False, kind): _FUNCTION_SOURCES for kind in ("node", "address", "certificates")},
    **{(True, kind): _FUNCTION_SOURCES for kind in (*_OUTAGE_KINDS, "rollback")},
}


def is_event(problem: Condition) -> bool:
    """Whether it is reported once, without a delay and without a resolution."""
    return problem.kind == "rollback"


def is_outage(problem: Condition) -> bool:
    """Whether a function's calls fail. One outage may show as several of these in turn."""
    return bool(problem.subject) and problem.kind in _OUTAGE_KINDS


def is_about_nodes(problem: Condition) -> bool:
    """Whether it concerns the nodes or what runs the controller, rather than stored data."""
    return not problem.subject and problem.kind not in ("backup", "unauthorized")


class Observation(NamedTuple):
    #: Each has its whole line as `message`, and the function's version as `since`.
    problems: Sequence[Condition] = ()
    #: The sources that have responded.
    sources: frozenset[Source] = frozenset(Source)
    #: The version of each function whose latest call has failed, or that has had no recent call.
    without_success: Mapping[str, int] = {}
    #: False if there are so many failed jobs that a function's may not have been counted.
    has_all_failed_jobs: bool = True
    #: The keys of problems, by the keys under which they were saved up to release 0.4.0.
    current_keys: Mapping[ConditionKey, ConditionKey] = {}

    @property
    def is_complete(self) -> bool:
        """Whether all components have responded."""
        return self.sources | {Source.SETTLED_ROUTER} == frozenset(Source)

    def covers(self, problem: Condition) -> bool:
        """Whether this observation would include the problem if it still existed."""
        function, kind, _ = problem.key
        if kind == "jobs" and function and not self.has_all_failed_jobs:
            return False
        return self.sources >= _SOURCES.get((bool(function), kind), frozenset(Source))

    def shows_recovery(self, problem: Condition) -> bool:
        """Whether an absent problem has ended. Call errors also vanish when the calls stop."""
        function, kind, _ = problem.key
        return kind != "errors" or self.without_success.get(function) != problem.since


class Status(NamedTuple):
    """The responses of the controller's components. None stands for no response."""

    router: RouterStatus | None
    #: Why the router hasn't responded.
    router_error: str = ""
    #: Why the reconciler can't reach the engine. Empty if it can.
    engine_error: str = ""
    #: The job service's diagnosis of each function, which also names root causes.
    conditions: Mapping[str, Sequence[Condition]] | None = None
    failed_jobs: FailedJobCounts | None = None
    #: False if the gateway is turned off.
    has_gateway: bool = True


def observe(status: Status) -> Observation:
    sources = frozenset(_responding(status))
    problems = []
    if status.engine_error:
        message = f"the reconciler can't reach the engine: {one_line(status.engine_error)}"
        problems.append(_controller_problem(Condition("bad", "engine", message)))
    router = status.router
    if router is None:
        problems.append(_controller_problem(router_down(status.router_error)))
        return Observation(problems, sources)

    # A router doesn't miss a gateway that was already down when the router started.
    gateway_age_s = router.uptime_s if router.gateway_age_s is None else router.gateway_age_s
    router = replace(router, gateway_age_s=gateway_age_s if status.has_gateway else None)
    of_controller = diagnose_controller(router)
    problems += map(_controller_problem, of_controller)
    functions = _monitored_functions(router)
    conditions = status.conditions or diagnose_functions(functions, reports=router.conditions)
    for name, function in functions.items():
        problems += _function_problems(name, function, conditions.get(name, ()))
    if status.failed_jobs is not None:
        problems += _job_problems(status.failed_jobs, functions)
    without_success = {
        name: function.version or 0
        for name, function in functions.items()
        if not function.recent.good
    }
    # Of two conditions with the same key, the later one has the reason.
    distinct = {problem.key: problem for problem in problems}
    is_partial = bool(status.failed_jobs and status.failed_jobs.get("is_partial"))
    return Observation(
        [*distinct.values()],
        sources,
        without_success,
        has_all_failed_jobs=not is_partial,
        current_keys=dict(_current_keys(chain(of_controller, *conditions.values()))),
    )


def _current_keys(conditions: Iterable[Condition]) -> Iterator[tuple[ConditionKey, ConditionKey]]:
    """Up to release 0.4.0, a saved key had the message in place of the instance."""
    for condition in conditions:
        if condition.instance:
            length = _FORMER_ROLLBACK_CHARS if condition.kind == "rollback" else None
            yield condition.key._replace(instance=condition.message[:length]), condition.key


def is_current(age_s: float | None) -> bool:
    return age_s is not None and age_s <= MAX_REPORT_AGE_S


def _responding(status: Status) -> Iterator[Source]:
    if not status.engine_error:
        yield Source.ENGINE
    if (router := status.router) is None:
        return
    yield Source.ROUTER
    if router.uptime_s > DOWN_THRESHOLD_S:
        yield Source.SETTLED_ROUTER
    if is_current(router.snapshot_age_s):
        yield Source.RECONCILER
    reported = {condition.kind for condition in router.conditions}
    if is_current(router.jobs_age_s) and "jobs" not in reported:
        yield Source.JOB_SERVICE
        if status.failed_jobs is not None and "store" not in reported:
            yield Source.JOB_STORE


def _monitored_functions(router: RouterStatus) -> dict[str, FunctionStatus]:
    """Return the deployed functions, without previews."""
    environments = Environments(map(Environment.from_json, router.environments))
    return {
        name: function
        for name, function in router.functions.items()
        if function.wanted is not None
        and not ((environment := environments.of(name)) and environment.is_preview)
    }


def _controller_problem(condition: Condition) -> Condition:
    # A remedy is never truncated, because a part of a command may do something else.
    remedy = f": {one_line(condition.hint)}" if condition.hint else ""
    says = shortened(condition.message, max(MAX_TEXT_CHARS - len(remedy), MAX_TEXT_CHARS // 2))
    return Condition("bad", condition.kind, says + remedy, instance=condition.instance)


def _function_problems(
    name: str, function: FunctionStatus, conditions: Sequence[Condition]
) -> Iterator[Condition]:
    version = function.version or 0
    for condition in conditions:
        text = shortened(f"{name}: {condition.message}")
        # During an upgrade, the previous release reports a saved rollback without its instance.
        if condition.kind == "rollback" and condition.instance:
            yield Condition("bad", "rollback", text, subject=name, instance=condition.instance)
        elif condition.level == "bad" and condition.kind != "jobs":  # that count may be stale
            yield Condition(
                "bad", condition.kind, text, subject=name, cause=condition.cause, since=version
            )


def _job_problems(
    jobs: FailedJobCounts, functions: Mapping[str, FunctionStatus]
) -> Iterator[Condition]:
    for name, failures in jobs["failed"].items():
        if name in functions:
            count = failures["count"]
            text = f"{name}: {count} failed job{'' if count == 1 else 's'}"
            if jobs.get("is_partial"):
                text += " or more"
            text = shortened(text + _latest_job(failures, count))
            yield Condition("bad", "jobs", text, subject=name, at=failures["last_at"])
    refused = [failures for name, failures in jobs["unauthorized"].items() if name in functions]
    if refused:
        count = sum(failures["count"] for failures in refused)
        text = (
            f"{count} job{'' if count == 1 else 's'} didn't run, because a key was removed or "
            "lacks the permission: see `funker jobs ls --state dead`"
        )
        latest = max(refused, key=lambda failures: failures["last_at"])
        text = shortened(text + _latest_job(latest, count))
        yield Condition("bad", "unauthorized", text, at=latest["last_at"])


def _latest_job(failures: FailureCount, count: int) -> str:
    """Return a sentence with the ID and error of the latest of `count` jobs, if they are known."""
    if not (job := failures.get("latest")):
        return ""
    return f". {'Job' if count == 1 else 'The latest is'} {job['id']}: {job['error']}"


def shortened(text: str, max_chars: int = MAX_TEXT_CHARS) -> str:
    """Return the first line, with an ellipsis if it had to be truncated."""
    line = one_line(text)
    return line if len(line) <= max_chars else f"{line[: max(0, max_chars - 1)]}…"
