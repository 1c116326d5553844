"""Decides which failed tests `scripts/test --rerun` repeats, and which of them are flaky.

A failed run counts as passed only if all its tests ran, nothing but single tests failed, and each
of these passed when it was rerun.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from suite_runner.reports import Report

#: More flaky tests than this fail CI.
MAX_FLAKY = 3
#: More failures than this have a common cause, and one process would take long to repeat them.
MAX_RERUNS = 20
#: pytest's exit code if the session has ended normally, and tests have failed.
TESTS_FAILED = 1


@dataclass(frozen=True)
class Verdict:
    """The outcome of a rerun."""

    flaky: tuple[str, ...]
    failed_again: tuple[str, ...]
    passed: bool


def reason_not_to_rerun(code: int, report: Report | None) -> str:
    """Return why a failed run stays failed, or "" if its failed tests get a second attempt."""
    if report is None:
        return "pytest crashed or hung"
    if report.problems:
        return "; ".join(report.problems)
    if code != TESTS_FAILED or not report.failed:
        return f"pytest exited with {code}, and not because of a test"
    if len(report.failed) > MAX_RERUNS:
        return f"more than {MAX_RERUNS} tests failed"
    return ""


def judge_rerun(tests: Sequence[str], code: int, report: Report | None) -> Verdict:
    """Judge the rerun of these tests. A test that was skipped or didn't run has failed again."""
    passed = report.passed if report else []
    flaky = tuple(test for test in tests if test in passed)
    failed_again = tuple(test for test in tests if test not in passed)
    return Verdict(flaky, failed_again, passed=code == 0 and not failed_again)


def are_too_many(flaky: Sequence[str]) -> bool:
    return len(flaky) > MAX_FLAKY


def summary(flaky: Sequence[str]) -> list[str]:
    """Return the last lines of the output."""
    lines = [f"FLAKY (failed, then passed alone): {test}" for test in flaky]
    if are_too_many(flaky):
        return [f"FAILED: {len(flaky)} flaky tests, and at most {MAX_FLAKY} are allowed", *lines]
    return lines
