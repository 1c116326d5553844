"""Checks what happened against Funker's guarantees. Does no I/O.

An error is tolerated only if docs/internals/faults.md lists its symptom for a fault at that time.
A wrong result, a duplicate run or lost work is never tolerated.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from funker.router.core.scheduling.deadlocks import AVOIDANCE_PERIOD_S
from tests.faults.ledger import Started
from tests.journeys.day.ledger import Call, Fault, Job, Listing, Operation, Violation
from tests.journeys.day.symptoms import (
    CALLEE_LOST,
    DEADLOCK,
    DISCONNECTED,
    NO_ROUTER,
    NOT_YET_KNOWN,
    REPLICA_LOST,
    TIMEOUT,
    UNAVAILABLE,
    UNVERIFIED,
    WRONG,
)


class Cost(NamedTuple):
    """The symptoms that a fault may cause, and for how many seconds from its beginning."""

    seconds: float = 0.0
    symptoms: tuple[str, ...] = ()


#: The table "What a fault may cost" of docs/internals/faults.md.
COSTS = {
    "router": Cost(),
    "reconciler": Cost(),
    "jobs": Cost(),
    "agent": Cost(15.0, (DISCONNECTED, NO_ROUTER, UNAVAILABLE)),
    "gateway": Cost(10.0, (DISCONNECTED,)),
    "drain": Cost(45.0, (DISCONNECTED, NO_ROUTER, NOT_YET_KNOWN, UNAVAILABLE)),
    "gateways": Cost(45.0, (DISCONNECTED, NO_ROUTER, UNAVAILABLE)),
    # A lost node doesn't close its connections, so a client may only notice by its timeout.
    "node": Cost(
        100.0,
        (
            DISCONNECTED,
            TIMEOUT,
            REPLICA_LOST,
            CALLEE_LOST,
            DEADLOCK,
            NOT_YET_KNOWN,
            UNAVAILABLE,
            UNVERIFIED,
        ),
    ),
}
#: Seconds until the loss of a node has been noticed. Later calls don't go there.
NOTICED_S = 30.0
#: Seconds after a lost manager's return in which it may force an election.
ELECTION_S = 60.0
#: The kind of trouble in which a user runs a version that fails on purpose.
BAD_VERSION = "bad version"
#: Seconds until `funker ls` has to report that calls fail, and that they don't fail any more.
REPORT_DELAY_S = 60.0
#: `funker ls` counts the calls of the last 5 to 6 minutes. These bounds have a margin.
MIN_WINDOW_S, MAX_WINDOW_S = 240.0, 390.0
#: `funker ls` doesn't report fewer failed calls than these.
MIN_FAILURES = 3
#: Seconds for which `funker ls` names the functions of a deadlock, with a margin.
DEADLOCK_SHOWN_S = AVOIDANCE_PERIOD_S + 30
#: Faults that may replace the router. A new router learns of earlier calls with a delay.
REPLACES_ROUTER = ("router", "agent", "node", "drain", "gateways")
FAILED_STATES = ("lost", "dead")


def judge(
    operations: Sequence[Operation],
    runs: Iterable[Started],
    faults: Sequence[Fault],
    jobs: Sequence[Job] = (),
) -> Iterator[Violation]:
    """Yield each promise that was broken. `jobs` has at least the jobs that aren't done."""
    nodes_of_runs: defaultdict[str, list[str]] = defaultdict(list)
    for run in runs:
        nodes_of_runs[run.key].append(run.node)
    for operation in operations:
        nodes, wanted = nodes_of_runs.pop(operation.key, []), operation.runs or 0
        ran = f"{operation.key} ran {len(nodes)} times, not {wanted}"
        if len(nodes) > wanted and not operation.idempotent:
            yield Violation(operation.at, operation.user, "doubled", ran)
        if operation.error:
            # With several runs, the ledger doesn't tell which of them has failed.
            where = nodes if wanted == 1 else ()
            since = operation.since or operation.at
            if not is_excused(operation.symptom, since, operation.ended, faults, where):
                kind = "wrong" if operation.symptom == WRONG else "failed"
                lasted = f"after {operation.ended - operation.at:.1f} s"
                message = f"{operation.key}, {lasted}: {operation.symptom}: {operation.error}"
                yield Violation(operation.ended, operation.user, kind, message)
        elif len(nodes) < wanted and not operation.optional:
            own = [job for job in jobs if _belongs_to(job, operation)]
            # `judge_jobs` decides about failed jobs. Their callbacks get no key to note.
            failed = sum(1 + job.has_callback for job in own if job.state in FAILED_STATES)
            if len(nodes) + failed < wanted:
                states = "".join(f"; the job {job.id} is {job.state}" for job in own)
                yield Violation(operation.at, operation.user, "lost", ran + states)
    for key in nodes_of_runs:
        yield Violation(0.0, key.rpartition("-")[0], "doubled", f"nobody asked for {key}")


def _belongs_to(job: Job, operation: Operation) -> bool:
    if job.source.startswith("schedule:"):
        return job.source.endswith(f"@{operation.due:.0f}")
    if operation.jobs:
        return job.id in operation.jobs or any(
            f"callback:{id}:" in job.source for id in operation.jobs
        )
    return bool(re.search(f'"{re.escape(operation.key)}"', job.input))


def judge_jobs(jobs: Iterable[Job], faults: Sequence[Fault]) -> Iterator[Violation]:
    """Yield each job that has failed without an excuse."""
    for job in jobs:
        symptom = REPLICA_LOST if job.state == "lost" else job.state
        if job.state in FAILED_STATES and not is_excused(symptom, job.started, job.ended, faults):
            message = f"the job {job.id} of {job.function} is {job.state}: {job.error}"
            yield Violation(job.ended, "funker-jobs", "failed", message)


def is_excused(
    symptom: str,
    since: float,
    until: float,
    faults: Iterable[Fault],
    nodes: Collection[str] = (),
) -> bool:
    """Whether a fault explains a symptom that arose between two times.

    `nodes`: where the call ran, if that is known.
    """
    for fault in faults:
        seconds, symptoms = _duration_s(fault), COSTS.get(fault.kind, Cost()).symptoms
        is_after_return = since - ELECTION_S <= fault.ended <= until
        if fault.kind == "node" and symptom == UNAVAILABLE and is_after_return:
            return True
        if fault.kind == "node" and symptom in (REPLICA_LOST, CALLEE_LOST, TIMEOUT, UNAVAILABLE):
            seconds = min(seconds, NOTICED_S)
        ran_elsewhere = symptom == REPLICA_LOST and any(node != fault.target for node in nodes)
        if symptom in symptoms and since - seconds <= fault.began <= until and not ran_elsewhere:
            return True
    return False


def _duration_s(fault: Fault) -> float:
    """Return for how long after its beginning a fault may cause symptoms."""
    seconds = COSTS.get(fault.kind, Cost()).seconds
    if fault.kind == "gateways":  # `funker up` replaces one component after the other
        return max(seconds, fault.ended - fault.began)
    return seconds


def judge_controller_log(lines: Iterable[str], now: float) -> Iterator[Violation]:
    """Yield a fault if the controller has logged an unexpected exception. No fault excuses it."""
    if count := sum("Traceback (most recent call last)" in line for line in lines):
        yield Violation(now, "controller", "failed", f"its logs have {count} tracebacks")


def judge_listings(
    listings: Sequence[Listing],
    *,
    faults: Sequence[Fault],
    calls: Sequence[Call],
    operations: Sequence[Operation],
    jobs: Sequence[Job],
    users: Mapping[str, Collection[str]],
) -> Iterator[Violation]:
    """Yield when `funker ls` begins to say something wrong, or to conceal failing calls.

    `users` has the users of each function.
    """
    errors = [operation for operation in operations if operation.error]
    before: dict[str, str] = {}
    for listing in listings:
        now = {}
        is_disrupted = _is_disrupted(listing, faults, COSTS)
        for function in listing.functions:
            name, controller = function["name"], function["controller"]
            if controller and not is_disrupted:
                now["controller"] = f"nothing is wrong, but it says: {controller[0]['says']}"
            if _has_to_report(name, listing, faults, calls):
                kinds = {problem["kind"] for problem in function["troubles"]}
                if not controller and kinds.isdisjoint({"errors", "start", "crash"}):
                    now[name] = "calls fail, but it doesn't say so"
            elif not _has_bad_version(name, listing, faults):
                own_errors = [error for error in errors if error.user in users.get(name, ())]
                own_jobs = [job for job in jobs if job.function == name]
                for problem in function["troubles"]:
                    if problem["kind"] == "circle" and _follows_deadlock(listing, errors):
                        continue
                    if _is_false_alarm(problem, listing, own_errors, own_jobs, is_disrupted):
                        now[name] = f"nothing is wrong, but it says: {problem['says']}"
        for name in sorted(now.keys() - before.keys()):
            yield Violation(listing.ended, "funker-ls", "wrong", f"{name}: {now[name]}")
        before = now


def _is_disrupted(listing: Listing, faults: Iterable[Fault], kinds: Collection[str]) -> bool:
    """Whether the listing may still show the effects of a fault of these kinds."""
    return any(
        fault.began <= listing.ended
        and listing.began <= fault.began + _duration_s(fault) + REPORT_DELAY_S
        for fault in faults
        if fault.kind in kinds
    )


def _bad_versions(name: str, faults: Iterable[Fault]) -> list[Fault]:
    return [each for each in faults if (each.kind, each.target) == (BAD_VERSION, name)]


def _has_bad_version(name: str, listing: Listing, faults: Iterable[Fault]) -> bool:
    return any(
        version.began <= listing.ended and listing.began <= version.ended + REPORT_DELAY_S
        for version in _bad_versions(name, faults)
    )


def _has_to_report(
    name: str, listing: Listing, faults: Sequence[Fault], calls: Sequence[Call]
) -> bool:
    """Whether the function's current version fails, according to calls that are old enough."""
    if _is_disrupted(listing, faults, REPLACES_ROUTER):
        return False
    for version in _bad_versions(name, faults):
        if listing.ended <= min(version.ended, version.repair_began):
            first = max(version.began, listing.ended - MIN_WINDOW_S)
            last = listing.began - REPORT_DELAY_S
            counted = [call for call in calls if call.function == name and first <= call.at <= last]
            if sum(call.failed for call in counted) >= MIN_FAILURES:
                return True
    return False


def _follows_deadlock(listing: Listing, errors: Iterable[Operation]) -> bool:
    """Whether a call has failed by a deadlock so recently that the listing may still show it."""
    return any(
        error.symptom == DEADLOCK
        and error.at <= listing.ended
        and listing.began <= error.ended + DEADLOCK_SHOWN_S
        for error in errors
    )


def _is_false_alarm(
    problem: Mapping[str, Any],
    listing: Listing,
    errors: Iterable[Operation],
    jobs: Iterable[Job],
    is_disrupted: bool,
) -> bool:
    """Whether nothing supports a problem of a function with these `errors` and `jobs`."""
    if problem["level"] != "bad":
        return False
    failed_jobs = [job for job in jobs if job.state in FAILED_STATES and job.ended <= listing.ended]
    if problem["kind"] == "jobs":
        return not failed_jobs
    if problem["kind"] == "errors":
        return not any(
            listing.began - MAX_WINDOW_S <= ended and began <= listing.ended
            for began, ended in (
                *((error.at, error.ended) for error in errors),
                *((job.started, job.ended) for job in failed_jobs),
            )
        )
    return not is_disrupted
