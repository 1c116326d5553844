"""Formats the plan and the result of a soak test. Pure."""

from __future__ import annotations

import contextlib
import json
import re
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from tests.faults.judge.verdict import (
    DUPLICATE,
    FAILED,
    LEAK,
    LOST,
    NO_DATA,
    WRONG,
    Verdict,
    Violation,
)
from tests.faults.kinds import BAD_VERSION
from tests.faults.ledger import OK, Ledger
from tests.journeys.day.plan import Plan

COLUMNS = (LOST, DUPLICATE, FAILED, WRONG, LEAK)
#: How many violations are shown with the controller's log, and the seconds of it around each.
MAX_WITH_LOG, LOG_CONTEXT_S = 20, 2.0


def describe_plan(plan: Plan) -> str:
    options = (
        f"--seed {plan.seed} --minutes {plan.seconds / 60:.3g} --calm {plan.calm_s / 60:.3g} "
        f"--load {plan.load:.2g}"
    )
    if plan.is_short:
        options += " --short, which doesn't cover leaks or an outage's notifications"
    if not plan.is_complete:
        return f"{options}: a partial run, in which some checks will have no data"
    return f"{options}: takes up to {plan.max_seconds / 60:.0f} minutes while a check has no data"


def describe_verdict(verdict: Verdict, ledger: Ledger) -> str:
    """Return the violations, the faults, a table of the users, and the result in the last line."""
    violations = [violation for violation in verdict.violations if violation.kind != NO_DATA]
    faults = [
        f"{_clock(fault.began)} {fault}" + "".join(f", {role}" for role in fault.roles)
        for fault in ledger.faults
        if fault.kind != BAD_VERSION
    ]
    sections = {
        "Violations": _with_log(violations, ledger.controller_log),
        "Faults": faults,
        "Excused errors": [f"{count} after {name}" for name, count in verdict.excused.items()],
        "Users": _table(ledger, violations),
        "Not covered": verdict.missing,
    }
    parts = ["\n  ".join([f"{title}:", *lines]) for title, lines in sections.items() if lines]
    gaps = f"{len(verdict.missing)} checks or faults weren't covered"
    if verdict.violations:
        result = f"FAILED: {len(violations)} violations, {gaps}"
    else:
        result = f"INCOMPLETE: no violations, but {gaps}" if verdict.missing else "PASSED"
    return "\n\n".join([*parts, result])


def _with_log(violations: Iterable[Violation], log: Iterable[str]) -> list[str]:
    """Return each violation with its time, its user, and the controller's log of that time.

    Of violations that differ only in their keys and times, shows the first.
    """
    groups: defaultdict[tuple[str, ...], list[Violation]] = defaultdict(list)
    for violation in sorted(violations):
        pattern = re.sub(r"\w*\d[\w.]*", "", violation.message)
        groups[violation.user, violation.kind, pattern].append(violation)
    entries = sorted(_log_entries(log))
    lines = []
    for number, (first, *more) in enumerate(groups.values()):
        lines.append(f"{_clock(first.at)} {first.user}: {first.kind}: {first.message}")
        if more:
            lines.append(f"    and {len(more)} more like this, until {_clock(more[-1].at)}")
        if number < MAX_WITH_LOG:
            lines += [f"    {text}" for at, text in entries if abs(at - first.at) < LOG_CONTEXT_S]
    return lines


def _log_entries(log: Iterable[str]) -> Iterator[tuple[float, str]]:
    for line in log:
        with contextlib.suppress(ValueError, KeyError):  # a crash of Python or libzmq
            entry = json.loads(line[line.index("{") :])  # the engine puts a header before it
            at = datetime.fromisoformat(entry["time"]).timestamp()
            yield at, f"{entry['time']} {entry['process']}: {entry['text']}"


def _table(ledger: Ledger, violations: Sequence[Violation]) -> list[str]:
    """Return for each user the operations, errors, violations, and the longest wait for a run."""
    first_runs: dict[str, float] = {}
    for run in ledger.runs:
        first_runs.setdefault(run.key, run.at)
    failed = {outcome.key for outcome in ledger.outcomes if outcome.code != OK}
    counts = Counter((violation.user, violation.kind) for violation in violations)
    rows = [_row("user", "operations", "errors", *COLUMNS, "waited")]
    for user in sorted({each.user for each in (*ledger.operations, *violations)}):
        own = [operation for operation in ledger.operations if operation.user == user]
        errors = sum(operation.key in failed for operation in own)
        waits = [first_runs[one.key] - (one.due or one.at) for one in own if one.key in first_runs]
        longest = f"{max(waits):.1f} s" if waits else ""
        rows.append(
            _row(user, len(own), errors, *(counts[user, kind] for kind in COLUMNS), longest)
        )
    return rows


def _clock(at: float) -> str:
    return time.strftime("%H:%M:%S", time.localtime(at)) if at else "--:--:--"


def _row(name: str, *cells: object) -> str:
    return (f"{name:<21}" + "".join(f"{cell or '':>11}" for cell in cells)).rstrip()
