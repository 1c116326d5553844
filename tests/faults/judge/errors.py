"""Checks that a fault excuses each error, within the fault's error budget.

An error is a failed operation, a failed job, or a failed deploy or scaling of a campaign. The fault
has to be of the right kind, at the right time, and on the same function, replica or node.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from tests.faults import kinds, symptoms
from tests.faults.judge import excuses
from tests.faults.judge.excuses import Budget, ErrorExcuse
from tests.faults.judge.verdict import FAILED, WRONG, Rules, Violation
from tests.faults.ledger import OK, Fault, Ledger, Run


@dataclass(frozen=True, kw_only=True)
class Error:
    """An error whose cause lies between `since` and `at`."""

    symptom: str
    since: float
    at: float
    user: str
    description: str
    #: Where the failed call ran, as far as that is known.
    function: str = ""
    replica: str = ""
    nodes: Collection[str] = ()
    idempotent: bool = False


def check(ledger: Ledger, rules: Rules) -> tuple[list[Violation], Counter[str]]:
    """Return the errors without an excuse, and the number of the others by fault and symptom."""
    violations, excused = [], Counter[str]()
    budgets = [_FaultBudget(fault, ledger, rules) for fault in ledger.faults]
    # Errors with a replica's name come first, because only faults of this replica excuse them.
    for error in sorted(errors_of(ledger), key=lambda error: (not error.replica, error.at)):
        reason = "no fault allows it"
        for budget, excuse in _matching_excuses(error, budgets, ledger.faults, rules):
            if budget.spend(excuse, error):
                excused[f"{budget.fault}: {error.symptom}"] += 1
                break
            reason = f"over the error budget of the fault '{budget.fault}'"
        else:
            kind = WRONG if error.symptom == symptoms.WRONG else FAILED
            message = f"{error.symptom}, {reason}: {error.description}"
            violations.append(Violation(error.at, error.user, kind, message))
    return violations, excused


def check_controller_log(ledger: Ledger) -> Iterator[Violation]:
    """Yield a violation if the controller has logged an unexpected exception."""
    lines = ledger.controller_log
    if count := sum("Traceback (most recent call last)" in line for line in lines):
        yield Violation(0.0, "controller", FAILED, f"its logs have {count} tracebacks")


def errors_of(ledger: Ledger) -> Iterator[Error]:
    yield from _failed_operations(ledger)
    for job in ledger.jobs:
        if job.has_failed:
            yield Error(
                symptom=symptoms.REPLICA_LOST if job.state == "lost" else symptoms.DEAD_JOB,
                since=job.started,
                at=job.ended,
                user="funker-jobs",
                description=f"the job {job.id} of {job.function} is {job.state}: {job.error}",
                function=job.function,
            )
    for change in ledger.faults:
        if change.error:
            yield Error(
                symptom=symptoms.of_failed_change(change.error),
                since=change.began,
                at=change.ended,
                user="",
                description=f"{change.kind} of {change.function}: {change.error}",
                function=change.function,
            )


def _failed_operations(ledger: Ledger) -> Iterator[Error]:
    operations = {operation.key: operation for operation in ledger.operations}
    runs_by_key: defaultdict[str, list[Run]] = defaultdict(list)
    for run in ledger.runs:
        runs_by_key[run.key].append(run)
    for outcome in ledger.outcomes:
        if outcome.code == OK or (operation := operations.get(outcome.key)) is None:
            continue
        runs = runs_by_key[outcome.key]
        description = f"{operation}, after {outcome.at - operation.at:.1f} s: {outcome.message}"
        if operation.runs:
            locations = ", ".join(f"{run.replica or '?'} on {run.node or '?'}" for run in runs)
            description += f"; it ran: {locations or 'nowhere'}"
        # If the operation involves several calls, the ledger doesn't tell which one has failed.
        is_single_call = operation.runs == 1 and outcome.code != symptoms.CALLEE_LOST
        yield Error(
            symptom=outcome.code,
            since=outcome.since or operation.at,
            at=outcome.at,
            user=operation.user,
            description=description,
            function="" if outcome.code == symptoms.CALLEE_LOST else operation.function,
            replica=outcome.replica,
            nodes={run.node for run in runs} if is_single_call else (),
            idempotent=operation.idempotent,
        )


def _matching_excuses(
    error: Error, budgets: Sequence[_FaultBudget], faults: Sequence[Fault], rules: Rules
) -> Iterator[tuple[_FaultBudget, ErrorExcuse]]:
    candidates = [excuse for excuse in excuses.ERRORS if error.symptom in excuse.symptoms]
    if error.idempotent and not _may_lack_retry(error, faults):
        candidates = [excuse for excuse in candidates if not excuse.is_retried]
    for budget in budgets:
        for excuse in candidates:
            if _applies(excuse, budget.fault, error, rules):
                yield budget, excuse


def _applies(excuse: ErrorExcuse, fault: Fault, error: Error, rules: Rules) -> bool:
    if fault.kind not in excuse.faults or not excuse.only_if(fault):
        return False
    if excuse.budget is Budget.NODE and any(node != fault.node for node in error.nodes):
        return False
    first, last = excuse.window(fault)
    return (
        fault.function in ("", error.function)
        and (not error.replica or not fault.replica or error.replica == fault.replica)
        and error.since <= last
        and first <= error.at <= last + excuse.reported_within_s + rules.report_delay_s
    )


def _may_lack_retry(error: Error, faults: Sequence[Fault]) -> bool:
    return any(
        fault.kind in excuses.NO_RETRY.faults
        and fault.began <= error.at
        and error.since <= fault.ended + excuses.NO_RETRY.seconds
        for fault in faults
    )


class _FaultBudget:
    """Counts the errors that one fault has excused."""

    def __init__(self, fault: Fault, ledger: Ledger, rules: Rules) -> None:
        self.fault = fault
        self._ledger = ledger
        self._rules = rules
        self._limits: dict[object, float] = {}
        self._spent = Counter[object]()

    def spend(self, excuse: ErrorExcuse, error: Error) -> bool:
        """Count an error, or return False if the budget is used up."""
        # All lost calls share a budget, whatever their symptoms.
        account = id(excuse) if excuse.budget is Budget.DURATION else excuse.budget
        if account not in self._limits:
            self._limits[account] = self._limit(excuse)
        limits = {account: self._limits[account]}
        slots = self.fault.slots_by_function
        if self._is_by_slot(excuse) and slots is not None and error.function:
            limits[error.function] = slots.get(error.function, 0)
        if any(self._spent[name] >= limit for name, limit in limits.items()):
            return False
        self._spent.update(limits.keys())
        return True

    def _is_by_slot(self, excuse: ErrorExcuse) -> bool:
        if excuse.budget is Budget.NODE:
            return kinds.HAD_ROUTER not in self.fault.roles
        return excuse.budget is Budget.SLOTS

    def _limit(self, excuse: ErrorExcuse) -> float:
        if self._is_by_slot(excuse):
            sent_ahead = (
                self.fault.sent_ahead if self.fault.kind in excuses.SENT_AHEAD.faults else 0
            )
            return self.fault.slots + sent_ahead + self._count_undelivered_results()
        if excuse.budget is Budget.DURATION:
            first, last = excuse.window(self.fault)
            return self.fault.callers + (last - first) * self._rules.max_errors_per_s
        return self.fault.callers

    def _count_undelivered_results(self) -> int:
        """Count the calls that a killed replica had finished, but whose callers still waited."""
        fault, ledger = self.fault, self._ledger
        if fault.kind not in excuses.UNDELIVERED_RESULTS.faults or not fault.replica:
            return 0
        outcome_times = {outcome.key: outcome.at for outcome in ledger.outcomes}
        its_runs = {run.id for run in ledger.runs if run.replica == fault.replica}
        return sum(
            end.id in its_runs and end.at < fault.began < outcome_times.get(end.key, math.inf)
            for end in ledger.run_ends
        )
