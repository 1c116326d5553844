"""`scripts/test --rerun`: repeats the failed tests of a run once, and lists the flaky ones."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

import workspace

from suite_runner import flakes
from suite_runner.reports import REPORT_VARIABLE, Report, read_reports


class Reruns:
    """The second attempts of one command.

    `flaky_file` has one flaky test in each line. Commands that share the file share the limit.
    """

    def __init__(self, flaky_file: Path, *, report_directory: Path) -> None:
        self._flaky_file = flaky_file
        self._report_directory = report_directory
        self._failures: list[str] = []

    def variables(self, run_name: str) -> dict[str, str]:
        """Return the variables that make a run write its report."""
        return {REPORT_VARIABLE: str(self._report_directory / run_name)}

    def rerun(self, run_name: str, code: int, pytest: Sequence[str], env: Mapping[str, str]) -> int:
        """Repeat a run's failed tests in one process, and return the run's new exit code."""
        report = self._take_report(run_name)
        reason = flakes.reason_not_to_rerun(code, report)
        if reason or report is None:
            self._failures.append(f"not rerun: {run_name}: {reason}")
            return code
        print(f"\nrerunning alone what failed in: {run_name}", flush=True)
        rerun_code = workspace.child(
            *pytest, *report.failed, env={**env, **self.variables(run_name)}
        )
        verdict = flakes.judge_rerun(report.failed, rerun_code, self._take_report(run_name))
        with self._flaky_file.open("a") as file:
            file.writelines(f"{test}\n" for test in verdict.flaky)
        self._failures += [f"FAILED again: {test}" for test in verdict.failed_again]
        return 0 if verdict.passed else code

    def conclude(self) -> int:
        """Print the failures and all flaky tests. Return 1 if too many tests are flaky."""
        flaky = self._flaky_file.read_text().splitlines()
        if lines := [*self._failures, *flakes.summary(flaky)]:
            print("", *lines, sep="\n")  # a crashed pytest leaves its last line unfinished
        return int(flakes.are_too_many(flaky))

    def _take_report(self, run_name: str) -> Report | None:
        file = self._report_directory / run_name
        reports = read_reports(file)
        file.unlink(missing_ok=True)
        return reports[0] if reports else None
