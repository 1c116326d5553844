"""Checks the outcomes and runs of operations. No fault excuses a violation of these rules.

- Each operation has exactly one outcome. A result is correct and comes from a finished run.
- Only idempotent work runs twice (`excuses.REPEATED_RUN`). If an error reports that a call didn't
  start, it has no run.
- Accepted work runs, or is listed as a failed job (`excuses.LISTED_AS_LOST`).
"""

from __future__ import annotations

import bisect
import heapq
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

from tests.faults.judge.verdict import DUPLICATE, FAILED, LOST, WRONG, Rules, Violation
from tests.faults.ledger import OK, Job, Ledger, Operation, Outcome, Run, RunEnd

#: The verdict lists this many of the slowest operations, with all faults since `LEAD_S` seconds
#: before each.
SLOWEST, LEAD_S = 3, 3.0


def check(ledger: Ledger, rules: Rules) -> Iterator[Violation]:
    outcomes, runs, run_ends = map(_by_key, (ledger.outcomes, ledger.runs, ledger.run_ends))
    keys = {operation.key for operation in ledger.operations}
    if len(keys) < len(ledger.operations):
        yield Violation(0.0, "", WRONG, "two operations have the same key")
    for key in sorted((outcomes.keys() | runs.keys() | run_ends.keys()) - keys):
        yield Violation(0.0, key.rpartition("-")[0], DUPLICATE, f"{key}: nobody requested this")
    for operation in ledger.operations:
        key = operation.key
        for kind, message in _problems(operation, outcomes[key], runs[key], run_ends[key], ledger):
            yield Violation(operation.at, operation.user, kind, f"{operation}: {message}")
    yield from _check_delays(ledger, rules.outcome_timeout_s)
    succeeded, total = sum(each.code == OK for each in ledger.outcomes), len(ledger.operations)
    if succeeded < rules.min_success_share * total:
        yield Violation(0.0, "", FAILED, f"only {succeeded} of {total} operations succeeded")


def _problems(
    operation: Operation,
    outcomes: Sequence[Outcome],
    runs: Sequence[Run],
    run_ends: Sequence[RunEnd],
    ledger: Ledger,
) -> Iterator[tuple[str, str]]:
    """Yield the kind and the message of each violation."""
    if len(outcomes) != 1:
        yield DUPLICATE if outcomes else LOST, f"{len(outcomes)} outcomes, not one"
    run_count = f"ran {len(runs)} times, not {operation.runs}"
    if len(runs) > operation.runs and not operation.idempotent:
        details = ", ".join(
            f"after {run.at - operation.at:.2f} s by {run.replica or '?'} on {run.node or '?'}"
            for run in runs
        )
        yield DUPLICATE, f"{run_count}: {details}"
    if stray := {end.id for end in run_ends} - {run.id for run in runs}:
        yield WRONG, f"finished without having started: {stray}"
    if not outcomes:
        return

    outcome = outcomes[0]
    if outcome.code != OK:
        if outcome.retry_safe and runs:
            yield WRONG, f"{outcome.code} reports that it didn't start, but it did"
    elif operation.expected is not None:
        if outcome.value != operation.expected:
            yield WRONG, f"wrong result: {outcome.value!r}"
        elif not any(end.at <= outcome.at for end in run_ends):
            yield WRONG, "the result comes from no finished run"
    elif len(runs) < operation.runs and not operation.optional:
        jobs = [job for job in ledger.jobs if _belongs_to(job, operation)]
        # The callback of a failed job gets no key to record.
        failed = sum(1 + job.has_callback for job in jobs if job.has_failed)
        if len(runs) + failed < operation.runs:
            yield LOST, run_count + "".join(f"; the job {job.id} is {job.state}" for job in jobs)


def _belongs_to(job: Job, operation: Operation) -> bool:
    if job.source.startswith("schedule:"):
        return job.source.endswith(f"@{operation.due:.0f}")
    if operation.jobs:
        is_callback = any(f"callback:{id}:" in job.source for id in operation.jobs)
        return job.id in operation.jobs or is_callback
    return f'"{operation.key}"' in job.input


def _check_delays(ledger: Ledger, timeout_s: float) -> Iterator[Violation]:
    """Yield each outcome that came more than `timeout_s` after the last fault."""
    fault_ends = sorted(fault.ended for fault in ledger.faults)
    for operation, outcome in _with_operations(ledger):
        if outcome.at - operation.at <= timeout_s:
            continue
        index = bisect.bisect(fault_ends, outcome.at)
        delay_s = outcome.at - max([operation.at, *fault_ends[max(0, index - 1) : index]])
        is_during_fault = any(fault.began <= outcome.at < fault.ended for fault in ledger.faults)
        if delay_s > timeout_s and not is_during_fault:
            message = f"{operation}: {outcome.code} only {delay_s:.1f} s after the last fault"
            yield Violation(outcome.at, operation.user, FAILED, message)


def check_schedule(
    jobs: Sequence[Mapping[str, Any]], runs: Sequence[Run], interval_s: int
) -> list[str]:
    """Return the problems of a schedule, given its jobs as `funker.jobs` lists them."""
    ticks = sorted(int(job["source"].rpartition("@")[2]) for job in jobs)
    if not ticks:
        return ["no tick had a job"]
    problems = [
        f"{later - earlier} s between the jobs of {earlier} and {later}"
        for earlier, later in pairwise(ticks)
        if later - earlier != interval_s
    ]
    problems += [f"{job['source']} is {job['state']}" for job in jobs if job["state"] != "done"]
    if len(runs) != len(jobs):
        problems.append(f"{len(runs)} runs of {len(jobs)} ticks")
    return problems


def count_repeated_runs(ledger: Ledger) -> int:
    runs = Counter(run.key for run in ledger.runs)
    return sum(max(0, runs[each.key] - each.runs) for each in ledger.operations if each.idempotent)


def describe_slowest(ledger: Ledger) -> list[str]:
    """Return the slowest operations, with the faults of that time in seconds since their start."""
    lines = []
    pairs = _with_operations(ledger)
    for operation, outcome in heapq.nlargest(SLOWEST, pairs, lambda pair: pair[1].at - pair[0].at):
        faults = ", ".join(
            f"{fault.kind} {fault.began - operation.at:.1f} to {fault.ended - operation.at:.1f}"
            for fault in ledger.faults
            if fault.began <= outcome.at and fault.ended >= operation.at - LEAD_S
        )
        seconds = outcome.at - operation.at
        lines.append(f"{seconds:.2f} s to {outcome.code}: {operation}; {faults or 'no fault'}")
    return lines


def _with_operations(ledger: Ledger) -> Iterator[tuple[Operation, Outcome]]:
    operations = {operation.key: operation for operation in ledger.operations}
    for outcome in ledger.outcomes:
        if outcome.key in operations:
            yield operations[outcome.key], outcome


def _by_key[Record: (Outcome, Run, RunEnd)](
    records: Iterable[Record],
) -> defaultdict[str, list[Record]]:
    grouped: defaultdict[str, list[Record]] = defaultdict(list)
    for record in records:
        grouped[record.key].append(record)
    return grouped
