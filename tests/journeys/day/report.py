"""Formats the result of a soak test. Does no I/O."""

from __future__ import annotations

import contextlib
import json
import re
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from tests.faults.ledger import Started
from tests.journeys.day.growth import ENGINES, trends
from tests.journeys.day.ledger import Operation, Usage, Violation

KINDS = ("lost", "doubled", "failed", "wrong", "growing")
#: How many faults are shown with the controller's log, and the seconds of it before and after each.
WITH_LOG, AROUND_S = 20, 2.0


def violations_with_log(violations: Iterable[Violation], log: Iterable[str]) -> str:
    """Return each fault with its time, its user, and the controller's log of that time.

    Of faults that differ only in their keys and times, shows the first.
    """
    alike: defaultdict[tuple[str, ...], list[Violation]] = defaultdict(list)
    for violation in sorted(violations):
        alike[violation.user, violation.kind, re.sub(r"\w*\d[\w.]*", "", violation.message)].append(
            violation
        )
    entries = sorted(_entries(log))
    lines = []
    for number, (violation, *more) in enumerate(alike.values()):
        lines.append(
            f"{_clock(violation.at)} {violation.user}: {violation.kind}: {violation.message}"
        )
        if more:
            lines.append(f"    and {len(more)} more like this, until {_clock(more[-1].at)}")
        if number < WITH_LOG:
            lines += [f"    {text}" for at, text in entries if abs(at - violation.at) < AROUND_S]
    return "\n".join(lines)


def _entries(log: Iterable[str]) -> Iterator[tuple[float, str]]:
    for line in log:
        with contextlib.suppress(ValueError, KeyError):  # a crash of Python or libzmq
            entry = json.loads(line[line.index("{") :])  # the engine puts a header before it
            at = datetime.fromisoformat(entry["time"]).timestamp()
            yield at, f"{entry['time']} {entry['process']}: {entry['text']}"


def table(
    operations: Sequence[Operation], runs: Iterable[Started], violations: Sequence[Violation]
) -> str:
    """Return a line for each user: what was promised, and what was done."""
    started: dict[str, float] = {}
    for run in runs:
        started.setdefault(run.key, run.at)
    broken = Counter((violation.user, violation.kind) for violation in violations)
    reported = {(violation.user, violation.at) for violation in violations}
    lines = [_line("user", "promised", "done", "excused", *KINDS, "waited")]
    for name in sorted(
        {operation.user for operation in operations} | {violation.user for violation in violations}
    ):
        own = [operation for operation in operations if operation.user == name]
        errors = [operation for operation in own if operation.error]
        done = len(own) - len(errors) - broken[name, "lost"]
        excused = sum((name, operation.ended) not in reported for operation in errors)
        waits = [started[one.key] - (one.due or one.at) for one in own if one.key in started]
        longest = f"{max(waits):.1f} s" if waits else ""
        kinds = (broken[name, kind] for kind in KINDS)
        lines.append(_line(name, len(own), done, excused, *kinds, longest))
    return "\n".join(lines)


def unmeasured(usage: Sequence[Usage]) -> str:
    """Return a note on the processes that didn't live long enough to show a memory leak."""
    measured = {trend.module for trend in trends(usage) if trend.resource == "rss"}
    modules = sorted({sample.module for sample in usage} - measured - {*ENGINES})
    if not modules:
        return ""
    return f"Too short-lived to check for memory leaks (see --calm): {', '.join(modules)}"


def _clock(at: float) -> str:
    return time.strftime("%H:%M:%S", time.localtime(at))


def _line(name: str, *cells: object) -> str:
    return f"{name:<17}" + "".join(f"{cell or '':>10}" for cell in cells)
