"""Checks a ledger against what the manual guarantees. Pure.

- `operations`: each operation has one outcome, the right result, and the right number of runs
- `errors`: each error needs a fault that excuses it, and each fault has an error budget
- `listings`: `funker ls` reports failing calls, and raises no false alarm
- `notifications`: each outage has one message and one resolution
- `leaks`: no process keeps growing
- `coverage`: each check had data, and each kind of fault occurred
- `excuses`: all that a fault may cause, with the sentences of the manual that allow it
- `verdict`: the rules of a test, and the result
"""

from __future__ import annotations

from collections import Counter

from tests.faults.judge import coverage, errors, leaks, listings, notifications, operations
from tests.faults.judge.verdict import NO_DATA, Rules, Verdict, Violation
from tests.faults.ledger import Ledger

_DEFAULT_RULES = Rules()


def judge(ledger: Ledger, rules: Rules = _DEFAULT_RULES) -> Verdict:
    """Run all checks."""
    unexcused, excused = errors.check(ledger, rules)
    violations = [
        *operations.check(ledger, rules),
        *unexcused,
        *errors.check_controller_log(ledger),
        *listings.check(ledger),
        *notifications.check(ledger, rules.calm_until),
        *leaks.check(ledger),
    ]
    missing = coverage.missing(ledger, rules)
    if not rules.may_lack_data:
        violations += [Violation(0.0, "coverage", NO_DATA, text) for text in missing]
    return Verdict(
        violations=violations,
        missing=missing,
        calls=len(ledger.operations),
        outcomes=Counter(outcome.code for outcome in ledger.outcomes),
        faults=Counter(fault.kind for fault in ledger.faults),
        excused=excused,
        repeated=operations.count_repeated_runs(ledger),
        slowest=operations.describe_slowest(ledger),
    )
