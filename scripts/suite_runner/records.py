"""The checked-in table of durations, which `scripts/test --record` updates."""

from __future__ import annotations

import re
from pathlib import Path
from typing import NamedTuple

from private_engine.errors import LabError

from suite_runner import plan
from suite_runner.plan import Run
from suite_runner.reports import Report, file_of

DURATIONS = Path("tests/records/durations.tsv")


class Duration(NamedTuple):
    """How long the cases of a file take in one place, with their fixtures."""

    file: str
    place: str
    cases: int
    seconds: float


def durations(clone: Path) -> list[Duration]:
    """Raises LabError."""
    rows = _read(clone / DURATIONS)
    return [
        Duration(file, place, int(cases), float(seconds)) for file, place, cases, seconds in rows
    ]


def record(clone: Path, run: Run, report: Report) -> None:
    """Replace the rows of the run's files, unless the run has left out some of their tests."""
    is_whole = all(option.startswith("--ignore=") for option in run.filters)
    if report.problems or not is_whole or run.place not in (plan.LOCAL, plan.SWARM):
        return
    ignored = [option.removeprefix("--ignore=") for option in run.filters]

    def stays(row: Duration) -> bool:
        has_run = plan.is_below(row.file, run.targets) and not plan.is_below(row.file, ignored)
        return (clone / row.file).exists() and not (has_run and row.place == run.place.name)

    seconds: dict[str, list[float]] = {}
    for test, phases in report.seconds.items():
        seconds.setdefault(file_of(test), []).append(sum(phases))
    rows = [*filter(stays, durations(clone))]
    for file, cases in seconds.items():
        rows.append(Duration(file, run.place.name, len(cases), round(sum(cases), 1)))
    lines = ("\t".join(map(str, row)) + "\n" for row in (Duration._fields, *sorted(rows)))
    (clone / DURATIONS).write_text("".join(lines), "utf-8")


def _read(file: Path) -> list[list[str]]:
    hint = "take the file from main, and record your tests again"
    if not file.exists():
        raise LabError(f"{file} is missing", hint=hint)
    lines = file.read_text("utf-8", errors="replace").splitlines()[1:]
    for number, line in enumerate(lines, start=2):
        if not re.fullmatch(r"[^\t]+\t[a-z-]+\t[1-9]\d*\t\d+(\.\d+)?", line):
            raise LabError(f"line {number} of {file} isn't a row of the table", hint=hint)
    return [line.split("\t") for line in lines]
