"""Finds the checks that couldn't have failed, because the ledger has no data for them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from tests.faults.judge import excuses, leaks, listings, notifications
from tests.faults.judge.verdict import Rules
from tests.faults.ledger import OK, Ledger


def _had_accepted_jobs(ledger: Ledger) -> bool:
    accepted = {outcome.key for outcome in ledger.outcomes if outcome.code == OK}
    return bool(ledger.jobs) and any(
        operation.jobs and operation.runs and not operation.optional and operation.key in accepted
        for operation in ledger.operations
    )


MISSING_WORK, TRACEBACKS = "missing work", "tracebacks"
#: For each check, whether a ledger has data for it. Leaks are checked for each process.
CHECKS: dict[str, Callable[[Ledger], bool]] = {
    "errors": lambda ledger: bool(ledger.outcomes),
    MISSING_WORK: _had_accepted_jobs,
    "failing calls in `funker ls`": listings.had_failures_to_report,
    "false alarms in `funker ls`": listings.had_healthy_functions,
    "the notification of an outage": notifications.had_message_due,
    "the resolution of an outage": notifications.had_resolution_due,
    TRACEBACKS: lambda ledger: bool(ledger.controller_log),
}


def missing(ledger: Ledger, rules: Rules) -> list[str]:
    """Describe each required check without data, and each required fault that didn't occur."""
    checks = [name for name in rules.required_checks if not CHECKS[name](ledger)]
    measured = leaks.measured_modules(ledger.usage)
    checks += [f"leaks of {name}" for name in rules.required_processes if name not in measured]
    required, occurred = Counter(rules.required_faults), _count_observed_faults(ledger)
    return [
        *(f"no data to check {name}" for name in checks),
        *(
            f"the fault '{kind}' occurred {occurred[kind]} of {required[kind]} times"
            for kind in required - occurred
        ),
    ]


def _count_observed_faults(ledger: Ledger) -> Counter[str]:
    """Count by kind the faults after whose recovery users have started further operations."""
    last_start = max((operation.at for operation in ledger.operations), default=0.0)
    return Counter(
        fault.kind
        for fault in ledger.faults
        if max(fault.ended, excuses.recovered_at(fault)) <= last_start
    )
