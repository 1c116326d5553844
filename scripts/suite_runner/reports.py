"""The report of a pytest session, and the file through which pytest passes it to the scripts."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

#: Names the file to which each session appends its report, as one line of JSON.
REPORT_VARIABLE = "FUNKER_TEST_REPORT"


@dataclass
class Report:
    """What one pytest session did. Tests are named by their node IDs."""

    passed: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)
    #: Failures that aren't those of a single test, such as a collection error.
    problems: list[str] = field(default_factory=list)


def append_report(file: Path, report: Report) -> None:
    with file.open("a") as lines:
        lines.write(f"{json.dumps(asdict(report))}\n")


def read_reports(file: Path) -> list[Report]:
    """Return the reports in the file. A session that has crashed leaves none."""
    lines = file.read_text().splitlines() if file.exists() else []
    return [Report(**json.loads(line)) for line in lines]
