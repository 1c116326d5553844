"""Checks a ledger against Funker's guarantees, given the injected faults. Does no I/O.

- Each call has exactly one outcome. A result is correct and comes from a finished run.
- Only idempotent calls run twice. If an error reports that the call did not start, no run exists.
- Each error needs a fault of the right kind, at the right time, on the same replica or node. A
  fault explains one error for each call that it may have hit: one call, or one per slot. A killed
  replica may also have held outcomes for callers that were disconnected.
- Idempotent calls are retried. Their errors also need a recent fault of the controller or the
  engine: direct calls aren't retried, nor are calls through a router that hasn't loaded the
  function's settings yet.
- With `soon`, each call ends within this many seconds after the last fault.
"""

from __future__ import annotations

import bisect
import heapq
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, TypeVar

from tests.faults.ledger import Ended, Finished, Injected, Ledger, Made, Started, answer

#: For each kind of fault: the errors that it allows, and for how many seconds after the fault. A
#: silent replica is lost after 10 s, and the caller may have to wait for a router to hear this.
ALLOWED: dict[str, dict[str, float]] = {
    "front": {"replica_lost": 40.0, "stream_broken": 40.0},
    "worker": {"function_crashed": 40.0, "stream_broken": 40.0},
    "gateway": {"connection_lost": 40.0, "stream_broken": 40.0},
    "partition": {"replica_lost": 40.0},
}
#: A partition of less than `PARTED_S` seconds costs no call. `NOTICED_S` seconds after its start
#: the node gets no more calls, so the partition explains no errors of later calls.
PARTED_S, NOTICED_S = 10.0, 2.0
#: Faults after which calls may not be retried, and for how many seconds.
UNSETTLING, UNSETTLED_S = ("router", "reconciler", "outage", "engine"), 15.0
#: Faults during which a deploy or scaling may fail: of any function, or of the function that they
#: hit.
HINDERING, HINDERING_ITS_OWN = ("engine", "partition"), ("worker", "front")
Event = TypeVar("Event", Ended, Started, Finished)
#: The verdict lists this many of the slowest calls, with all faults since `SINCE_S` seconds before
#: the call.
SLOWEST, SINCE_S = 3, 3.0
#: This share of all calls has to succeed.
SHARE = 0.99


@dataclass
class Verdict:
    """The outcomes of all calls, and the problems."""

    calls: int = 0
    outcomes: Counter[str] = field(default_factory=Counter)
    faults: Counter[str] = field(default_factory=Counter)
    #: Extra runs of idempotent calls, after the first run.
    repeated: int = 0
    #: Calls without an outcome, or with an error that no fault explains.
    lost: int = 0
    #: Calls that the routers have counted as leased. None if the campaign doesn't ask them.
    leased: int | None = None
    #: The slowest calls, with the faults of that time.
    slowest: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        rows = [
            ("calls", self.calls),
            *(("  " + code, number) for code, number in self.outcomes.most_common()),
            ("  run again (idempotent)", self.repeated),
            ("  lost", self.lost),
            *([] if self.leased is None else [("  under a lease", self.leased)]),
            ("faults", sum(self.faults.values())),
            *(("  " + kind, number) for kind, number in sorted(self.faults.items())),
        ]
        table = "\n".join(f"{name:<26}{number:>7}" for name, number in rows)
        return "\n".join([table, *self.slowest, *self.problems])


def check(
    ledger: Ledger,
    faults: Sequence[Injected],
    *,
    share: float = SHARE,
    soon: float = math.inf,
    late: float = 0.0,
) -> Verdict:
    """Check all calls.

    `soon`: the most seconds from the last fault to an outcome. `late`: seconds to add to the
    seconds in `ALLOWED`.
    """
    verdict = Verdict(
        calls=len(ledger.made),
        outcomes=Counter(ended.code for ended in ledger.ended),
        faults=Counter(fault.kind for fault in faults),
    )
    ended, started, finished = (
        _by_key(ledger.ended),
        _by_key(ledger.started),
        _by_key(ledger.finished),
    )
    made = {call.key: call for call in ledger.made}
    if len(made) < len(ledger.made):
        verdict.problems.append("two calls have the same key: the ledger is no use")
    for key in (ended.keys() | started.keys() | finished.keys()) - made.keys():
        verdict.problems.append(f"{key}: nobody made this call")
    for call in ledger.made:
        outcomes, runs = ended[call.key], started[call.key]
        if len(outcomes) != 1:
            verdict.problems.append(f"{_name(call)}: {len(outcomes)} outcomes, not one")
            verdict.lost += not outcomes
        verdict.repeated += max(0, len(runs) - 1) if call.idempotent else 0
        verdict.problems += _problems(call, outcomes[:1], runs, finished[call.key])
    for error in _unexplained(ledger, made, faults, late):
        verdict.lost += 1
        ran = ", ".join(f"{run.replica or '?'} on {run.node or '?'}" for run in started[error.key])
        verdict.problems.append(
            f"{_name(made[error.key])}: no fault allows {error.code} from {error.replica or '?'} "
            f"at {error.at:.2f}: {error.message}; it ran: {ran or 'nowhere'}"
        )
    verdict.problems += _late(ledger, made, faults, soon)
    verdict.slowest = list(_slowest(ledger, made, faults))
    verdict.problems += _hindered(faults)
    answered = verdict.outcomes["ok"]
    if answered < share * verdict.calls:
        verdict.problems.append(f"only {answered} of {verdict.calls} calls succeeded")
    if not verdict.calls:
        verdict.problems.append("nobody made a call")
    return verdict


def _problems(
    call: Made, outcomes: list[Ended], runs: list[Started], finished: list[Finished]
) -> Iterator[str]:
    if len(runs) > 1 and not call.idempotent:
        told = ", ".join(
            f"after {run.at - call.at:.2f} s by {run.replica or '?'} on {run.node or '?'}"
            for run in runs
        )
        yield f"{_name(call)}: ran {len(runs)} times: {told}"
    if stray := {end.run for end in finished} - {run.run for run in runs}:
        yield f"{_name(call)}: finished without having started: {stray}"
    for outcome in outcomes:
        if outcome.code != "ok":
            if outcome.retry_safe and runs:
                yield f"{_name(call)}: {outcome.code} says that it did not start, but it did"
        elif outcome.value != answer(call.key, call.text):
            yield f"{_name(call)}: wrong answer: {outcome.value!r}"
        elif not any(end.at <= outcome.at for end in finished):
            yield f"{_name(call)}: answered by no run that was finished"


def _unexplained(
    ledger: Ledger, made: dict[str, Made], faults: Sequence[Injected], late: float
) -> Iterator[Ended]:
    """Yield the errors that no fault explains. Each fault explains a limited number of errors."""
    runs = _by_key(ledger.started)
    left = [fault for fault in faults for _ in range(fault.calls + _kept(fault, ledger))]
    # Errors with a replica's name come first, because only faults of this replica explain them.
    errors = [each for each in ledger.ended if each.code != "ok" and each.key in made]
    for error in sorted(errors, key=lambda each: (not each.replica, each.at)):
        call = made[error.key]
        nodes = {run.node for run in runs[call.key]}
        fault = next((one for one in left if _allows(one, call, error, nodes, late)), None)
        if call.idempotent and not _is_unsettled(call, error, faults):
            fault = None
        if fault is None:
            yield error
        else:
            left.remove(fault)


def _kept(fault: Injected, ledger: Ledger) -> int:
    """Count the calls that the killed replica had finished before their callers had an outcome."""
    if fault.kind != "front" or not fault.replica:
        return 0
    told = {ended.key: ended.at for ended in ledger.ended}
    there = {run.run for run in ledger.started if run.replica == fault.replica}
    return sum(
        end.run in there and end.at < fault.began < told.get(end.key, math.inf)
        for end in ledger.finished
    )


def _allows(fault: Injected, call: Made, error: Ended, nodes: set[str], late: float) -> bool:
    """Return whether the fault explains the error. `nodes`: where the call ran."""
    ended = fault.ended + fault.unnoticed_s
    if fault.kind == "partition":
        if ended - fault.began < PARTED_S or not nodes <= {fault.node}:
            return False
        ended = fault.began + NOTICED_S
    until = ALLOWED.get(fault.kind, {}).get(error.code)
    return (
        until is not None
        and fault.target in ("", call.function)
        and (not error.replica or not fault.replica or error.replica == fault.replica)
        and call.at <= ended
        and fault.began <= error.at <= ended + until + late
    )


def _is_unsettled(call: Made, error: Ended, faults: Sequence[Injected]) -> bool:
    return any(
        fault.kind in UNSETTLING
        and fault.began <= error.at
        and call.at <= fault.ended + UNSETTLED_S
        for fault in faults
    )


def _late(
    ledger: Ledger, made: dict[str, Made], faults: Sequence[Injected], soon: float
) -> Iterator[str]:
    ends = sorted(fault.ended for fault in faults)
    for ended in ledger.ended:
        if ended.key not in made or ended.at - made[ended.key].at <= soon:
            continue
        before = bisect.bisect(ends, ended.at)
        since = max([made[ended.key].at, *ends[max(0, before - 1) : before]])
        # A fault that isn't over may still delay calls.
        under_way = any(fault.began <= ended.at < fault.ended for fault in faults)
        if ended.at - since > soon and not under_way:
            yield (
                f"{_name(made[ended.key])}: {ended.code} only {ended.at - since:.1f} s after "
                "the last fault"
            )


def _slowest(ledger: Ledger, made: dict[str, Made], faults: Sequence[Injected]) -> Iterator[str]:
    """Yield the slowest calls, with the faults of that time in seconds since the call's start."""
    took = [(each.at - made[each.key].at, each) for each in ledger.ended if each.key in made]
    for seconds, ended in heapq.nlargest(SLOWEST, took, key=lambda each: each[0]):
        call = made[ended.key]
        meanwhile = [
            f"{fault.kind} {fault.began - call.at:.1f} to {fault.ended - call.at:.1f}"
            for fault in faults
            if fault.began <= ended.at and fault.ended >= call.at - SINCE_S
        ]
        yield f"{seconds:.2f} s to {ended.code}: {_name(call)}; {', '.join(meanwhile) or 'calm'}"


def _hindered(faults: Sequence[Injected]) -> Iterator[str]:
    for fault in faults:
        if fault.failed and not any(
            (
                other.kind in HINDERING
                or (other.kind in HINDERING_ITS_OWN and other.target == fault.target)
            )
            and other.began <= fault.ended
            and fault.began <= other.ended
            for other in faults
        ):
            yield f"{fault.kind} of {fault.target} failed: {fault.failed}"


def _by_key(events: Iterable[Event]) -> dict[str, list[Event]]:
    found: defaultdict[str, list[Event]] = defaultdict(list)
    for event in events:
        found[event.key].append(event)
    return found


def _name(call: Made) -> str:
    return f"{call.key} of {call.function} at {call.at:.2f}"


def check_ticks(
    jobs: Sequence[Mapping[str, Any]], runs: Sequence[Started], every: int
) -> list[str]:
    """Return the problems of a schedule with a run every `every` seconds.

    `jobs`: the schedule's jobs, as `funker.jobs` lists them.
    """
    ticks = sorted(int(job["source"].rpartition("@")[2]) for job in jobs)
    if not ticks:
        return ["no tick had a job"]
    problems = [
        f"{b - a} s between the jobs of {a} and {b}" for a, b in pairwise(ticks) if b - a != every
    ]
    problems += [f"{job['source']} is {job['state']}" for job in jobs if job["state"] != "done"]
    if len(runs) != len(jobs):
        problems.append(f"{len(runs)} runs of {len(jobs)} ticks")
    return problems
