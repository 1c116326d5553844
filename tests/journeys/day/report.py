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
from tests.journeys.day.ledger import Fault, Promise, Usage

KINDS = ("lost", "doubled", "failed", "wrong", "growing")
#: How many faults are shown with the controller's log, and the seconds of it before and after each.
WITH_LOG, AROUND_S = 20, 2.0


def faults_with_log(faults: Iterable[Fault], log: Iterable[str]) -> str:
    """Return each fault with its time, its user, and the controller's log of that time.

    Of faults that differ only in their keys and times, shows the first.
    """
    alike: defaultdict[tuple[str, ...], list[Fault]] = defaultdict(list)
    for fault in sorted(faults):
        alike[fault.user, fault.kind, re.sub(r"\w*\d[\w.]*", "", fault.says)].append(fault)
    entries = sorted(_entries(log))
    lines = []
    for number, (fault, *more) in enumerate(alike.values()):
        lines.append(f"{_clock(fault.at)} {fault.user}: {fault.kind}: {fault.says}")
        if more:
            lines.append(f"    and {len(more)} more like this, until {_clock(more[-1].at)}")
        if number < WITH_LOG:
            lines += [f"    {text}" for at, text in entries if abs(at - fault.at) < AROUND_S]
    return "\n".join(lines)


def _entries(log: Iterable[str]) -> Iterator[tuple[float, str]]:
    for line in log:
        with contextlib.suppress(ValueError, KeyError):  # a crash of Python or libzmq
            entry = json.loads(line[line.index("{") :])  # the engine puts a header before it
            at = datetime.fromisoformat(entry["time"]).timestamp()
            yield at, f"{entry['time']} {entry['process']}: {entry['text']}"


def table(promises: Sequence[Promise], runs: Iterable[Started], faults: Sequence[Fault]) -> str:
    """Return a line for each user: what was promised, and what was done."""
    started: dict[str, float] = {}
    for run in runs:
        started.setdefault(run.key, run.at)
    broken = Counter((fault.user, fault.kind) for fault in faults)
    reported = {(fault.user, fault.at) for fault in faults}
    lines = [_line("user", "promised", "done", "excused", *KINDS, "waited")]
    for name in sorted({promise.user for promise in promises} | {fault.user for fault in faults}):
        own = [promise for promise in promises if promise.user == name]
        errors = [promise for promise in own if promise.error]
        done = len(own) - len(errors) - broken[name, "lost"]
        excused = sum((name, promise.ended) not in reported for promise in errors)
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
