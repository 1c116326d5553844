"""What a test demands beyond the manual's guarantees, and the judge's result."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

#: The kinds of violations.
LOST, DUPLICATE, FAILED, WRONG, LEAK = "lost", "duplicate", "failed", "wrong", "leak"
NO_DATA = "no data"


@dataclass(frozen=True, kw_only=True)
class Rules:
    """The defaults are those of a fault campaign."""

    #: This share of all operations has to succeed, whatever excuses the others.
    min_success_share: float = 0.99
    #: The most seconds from the last fault to an outcome.
    outcome_timeout_s: float = math.inf
    #: Extra seconds that an error may take to reach the ledger.
    report_delay_s: float = 0.0
    #: Where the manual limits only the time of errors: how many a second, beyond one per caller.
    max_errors_per_s: float = 1.0
    #: Until this time no process or node fails, so only bad versions may cause notifications.
    calm_until: float = 0.0
    #: The keys of `coverage.CHECKS` that need data.
    required_checks: Sequence[str] = ("errors",)
    #: The processes that have to be checked for leaks, by module.
    required_processes: Sequence[str] = ()
    #: The faults that have to occur. A kind may be repeated.
    required_faults: Sequence[str] = ()
    #: Whether missing data is only reported, because the run is too short for all checks.
    may_lack_data: bool = False


@dataclass(frozen=True, order=True)
class Violation:
    """A guarantee that wasn't kept."""

    #: 0 if the violation has no time.
    at: float
    #: The user who noticed, or the check.
    user: str
    kind: str
    message: str


@dataclass(kw_only=True)
class Verdict:
    """The violations, and figures for the report."""

    violations: list[Violation]
    #: The checks without data, and the faults that never occurred.
    missing: list[str]
    calls: int
    outcomes: Counter[str]
    faults: Counter[str]
    #: The number of excused errors, by fault and symptom.
    excused: Counter[str]
    #: Extra runs of idempotent operations.
    repeated: int
    #: The slowest operations, with the faults of that time.
    slowest: list[str] = field(default_factory=list)
    #: Calls that the routers have counted as leased. None if the test doesn't ask them.
    leased: int | None = None

    def __str__(self) -> str:
        rows = [
            ("calls", self.calls),
            *(("  " + code, number) for code, number in self.outcomes.most_common()),
            ("  run again (idempotent)", self.repeated),
            *([] if self.leased is None else [("  under a lease", self.leased)]),
            ("faults", self.faults.total()),
            *(("  " + kind, number) for kind, number in sorted(self.faults.items())),
            ("violations", len(self.violations)),
        ]
        table = [f"{name:<26}{number:>7}" for name, number in rows]
        return "\n".join([*table, *self.slowest, *(each.message for each in self.violations)])
