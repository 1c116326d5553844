"""The pytest plugin that writes a session's report, and lists the slowest files.

Only pytest imports this module.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Generator
from pathlib import Path

import pytest

from suite_runner.reports import REPORT_VARIABLE, Report, append_report

SLOWEST_FILE_COUNT = 15
#: Faster files aren't worth listing.
MIN_LISTED_S = 10.0


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main(config: pytest.Config) -> Generator[None, int, int]:
    """Write the report last of all, so that there is none if pytest's own cleanup fails."""
    # Workers, and sessions that tests start, must not inherit the variable.
    file = os.environ.pop(REPORT_VARIABLE, "")
    recorder = Recorder()
    config.pluginmanager.register(recorder)
    code = yield
    if file:
        append_report(Path(file), recorder.report())
    return code


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """List the files that took longest, with their fixtures. One process runs a whole file."""
    seconds: defaultdict[str, float] = defaultdict(float)
    for reports in terminalreporter.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport):
                seconds[report.nodeid.partition("::")[0]] += report.duration
    slowest = sorted(seconds, key=seconds.__getitem__, reverse=True)[:SLOWEST_FILE_COUNT]
    if listed := [file for file in slowest if seconds[file] >= MIN_LISTED_S]:
        terminalreporter.section("slowest files")
        for file in listed:
            terminalreporter.line(f"{seconds[file]:.0f}s {file}")


class Recorder:
    """Collects the outcomes of a session. With xdist, the main process gets them all."""

    def __init__(self) -> None:
        self._selected = 0
        self._finished = 0
        self._passed: list[str] = []
        self._failed: list[str] = []
        self._problems: list[str] = []
        self._ended_shared_fixture = False

    def report(self) -> Report:
        failed = [*dict.fromkeys(self._failed)]
        problems = [*dict.fromkeys(self._problems)]
        if self._finished < self._selected:
            problems.append(f"only {self._finished} of {self._selected} tests ran")
        return Report([test for test in self._passed if test not in failed], failed, problems)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self._problems.append(f"{report.nodeid} can't be collected")

    def pytest_fixture_post_finalizer(self, fixturedef: pytest.FixtureDef[object]) -> None:
        self._ended_shared_fixture |= fixturedef.scope != "function"

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        # xdist sends the attributes of a report to the main process.
        vars(report)["ended_shared_fixture"] = self._ended_shared_fixture
        self._ended_shared_fixture = False
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "teardown":
            self._finished += 1
        if report.passed and report.when == "call":
            self._passed.append(report.nodeid)
        if report.failed:
            self._failed.append(report.nodeid)
            # pytest blames the current test, but any user of the fixture may be the cause.
            if getattr(report, "ended_shared_fixture", False):
                self._problems.append(f"the teardown of shared fixtures failed at {report.nodeid}")

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, error: object) -> None:
        if error:
            self._problems.append("a worker crashed or hung")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        self._selected = session.testscollected
