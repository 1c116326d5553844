"""Decides which failed tests get a second attempt, and which of them are flaky.

A failed run counts as passed only if all its tests ran, nothing but single tests failed, and each
of these passed when it was rerun.
"""

from __future__ import annotations

from collections.abc import Sequence

from suite_runner.reports import Report

#: More flaky tests than this fail CI, or a release job.
MAX_FLAKY = 3
#: More failures than this have a common cause, and one process would take long to repeat them.
MAX_RERUNS = 20
#: pytest's exit code if the session has ended normally, and tests have failed.
TESTS_FAILED = 1


def reason_not_to_rerun(code: int, report: Report) -> str:
    """Return why a failed run stays failed, or "" if its failed tests get a second attempt."""
    if report.problems:
        return "; ".join(report.problems)
    if code != TESTS_FAILED or not report.failed:
        return f"pytest exited with {code}, and not because of a test"
    if len(report.failed) > MAX_RERUNS:
        return f"more than {MAX_RERUNS} tests failed"
    return ""


def failures_after_rerun(tests: Sequence[str], code: int, rerun: Report) -> list[str]:
    """Return a line for each reason why the rerun of these tests fails. A skip is such a reason."""
    failures = [f"FAILED again: {test}" for test in tests if test not in rerun.passed]
    return failures or ([f"FAILED: the rerun exited with {code}"] if code else [])


def summary(flaky: Sequence[str]) -> list[str]:
    """Return the last lines of the output."""
    lines = [f"FLAKY (failed, then passed alone): {test}" for test in flaky]
    if len(flaky) > MAX_FLAKY:
        return [f"FAILED: {len(flaky)} flaky tests, and at most {MAX_FLAKY} are allowed", *lines]
    return lines or ["no test has needed a rerun to pass"]
