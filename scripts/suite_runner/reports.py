"""The report of a pytest session, and the file through which pytest passes it to the scripts."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

#: Names the file to which a session writes its report, as JSON.
REPORT_VARIABLE = "FUNKER_TEST_REPORT"
#: Names a file to which each process appends the documents that it opens, one in each line.
DOCUMENTS_VARIABLE = "FUNKER_TEST_DOCUMENTS"


@dataclass
class Report:
    """What one pytest session did. Tests are named by their node IDs."""

    passed: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)
    #: Failures that aren't those of a single test, such as a collection error.
    problems: list[str] = field(default_factory=list)
    #: For each test, the seconds of its setup, and those of its call and teardown.
    seconds: dict[str, list[float]] = field(default_factory=dict)
    #: The promises of the tests that passed.
    promises: list[str] = field(default_factory=list)


def write_report(file: Path, report: Report) -> None:
    file.write_text(json.dumps(asdict(report)))


def read_report(file: Path) -> Report:
    try:
        return Report(**json.loads(file.read_text()))
    except FileNotFoundError:
        return Report(problems=["pytest crashed or hung"])


def file_of(test: str) -> str:
    return test.partition("::")[0]


def is_test_file(path: str) -> bool:
    return path.startswith("tests/") and Path(path).match("test_*.py")


def is_document(path: str) -> bool:
    """Whether a file of the clone is a page of text or a record of the tests, and not code."""
    is_readme_of_tests = path.startswith("tests/") and path.endswith("/README.md")
    is_at_the_top = path.endswith(".md") and "/" not in path
    has_only_documents = path.startswith(("docs/", "internals/", "tests/records/"))
    return has_only_documents or is_readme_of_tests or is_at_the_top
