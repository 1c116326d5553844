"""The checked-in tables of `tests/records`, which `scripts/test --record` updates."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from private_engine.errors import LabError

from suite_runner import plan
from suite_runner.plan import Run
from suite_runner.reports import Report, file_of

DURATIONS, PASSED = Path("tests/records/durations.tsv"), Path("tests/records/passed.tsv")


class PassedCase(NamedTuple):
    """An end-to-end case that has passed on main."""

    test: str
    place: str
    #: Includes the shared fixtures for which this case was the first.
    setup_seconds: float
    seconds: float


def passed_cases(clone: Path) -> list[PassedCase]:
    """Return the cases that have passed on main. Raises LabError."""
    rows = _read(clone / PASSED)
    return [PassedCase(test, place, float(setup), float(rest)) for test, place, setup, rest in rows]


def record(clone: Path, run: Run, report: Report) -> None:
    """Replace the rows of the run's files, unless the run has left out some of their tests."""
    is_whole = all(option.startswith("--ignore=") for option in run.filters)
    if report.problems or not is_whole or run.place not in plan.PLACES:
        return
    ignored = [option.removeprefix("--ignore=") for option in run.filters]

    def stays(name: str, place: str, *_: object) -> bool:
        has_run = plan.is_below(name, run.targets) and not plan.is_below(name, ignored)
        return (clone / file_of(name)).exists() and not (has_run and place == run.place.name)

    seconds: dict[str, list[float]] = {}
    for test, phases in report.seconds.items():
        seconds.setdefault(file_of(test), []).append(sum(phases))
    durations = [
        (file, run.place.name, len(cases), round(sum(cases), 1)) for file, cases in seconds.items()
    ]
    kept = [row for row in _read(clone / DURATIONS) if stays(*row)]
    _write(clone / DURATIONS, ("file", "place", "cases", "seconds"), [*kept, *durations])
    if run.place in (plan.LOCAL, plan.SWARM):
        # A case that fails now keeps its row, or CI would stop showing the failure.
        kept = [row for row in _read(clone / PASSED) if stays(*row) or row[0] in report.failed]
        passed = [
            PassedCase(test, run.place.name, *(round(phase, 1) for phase in report.seconds[test]))
            for test in report.passed
        ]
        _write(clone / PASSED, PassedCase._fields, [*kept, *passed])


def _read(file: Path) -> list[list[str]]:
    hint = "take the file from main, and record your tests again"
    if not file.exists():
        raise LabError(f"{file} is missing", hint=hint)
    lines = file.read_text("utf-8", errors="replace").splitlines()[1:]
    for number, line in enumerate(lines, start=2):
        if not re.fullmatch(r"[^\t]+\t[a-z-]+(\t\d+(\.\d+)?){2}", line):
            raise LabError(f"line {number} of {file} isn't a row of the table", hint=hint)
    return [line.split("\t") for line in lines]


def _write(file: Path, header: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    """Write a table. Rows are sorted by file and place, and otherwise keep the order of the run."""
    ordered = sorted(rows, key=lambda row: (file_of(str(row[0])), row[1]))
    lines = ("\t".join(map(str, row)) + "\n" for row in (header, *ordered))
    file.write_text("".join(lines), "utf-8")
