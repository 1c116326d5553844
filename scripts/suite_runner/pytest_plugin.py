"""The pytest plugin: selects CI's cases, writes a session's report, and lists the slowest files.

Only pytest imports this module.
"""

from __future__ import annotations

import json
import os
import sys
from collections import Counter, defaultdict
from collections.abc import Generator
from pathlib import Path

import pytest

from suite_runner import plan, reports
from suite_runner.ci_cases import Part
from suite_runner.reports import Report

SLOWEST_FILE_COUNT = 15


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--promises-and", metavar="FILE", help="only promises, and FILE's parts")


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main(config: pytest.Config) -> Generator[None, int, int]:
    """Write the report last of all, so that there is none if pytest's own cleanup fails."""
    # Workers, and sessions that tests start, must not inherit the variable.
    file = os.environ.pop(reports.REPORT_VARIABLE, "")
    recorder = Recorder()
    config.pluginmanager.register(recorder)
    code = yield
    if file:
        reports.write_report(Path(file), recorder.report)
    return code


def pytest_configure(config: pytest.Config) -> None:
    """List the documents that this process opens, if the release tier asks for them."""
    listing = os.environ.get(reports.DOCUMENTS_VARIABLE, "")

    def on_event(event: str, arguments: tuple[object, ...]) -> None:
        if event == "open" and isinstance(arguments[0], str | Path):
            path = os.path.normpath(arguments[0]).removeprefix(f"{config.rootpath}/")
            if reports.is_document(path):
                with open(listing, "a") as lines:
                    lines.write(f"{path}\n")

    if listing:
        sys.addaudithook(on_event)


@pytest.hookimpl(trylast=True)  # other hooks add the marks
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if file := config.getoption("--promises-and"):
        tests = defaultdict(list)
        for item in items:
            if not item.get_closest_marker("nodes"):
                place = plan.SWARM if item.get_closest_marker("swarm") else plan.LOCAL
                tests[reports.file_of(item.nodeid), place.name].append(item.nodeid)
        parts = map(Part._make, json.loads(Path(file).read_text()))
        listed = {test for part in parts for test in part.of(tests[part.file, part.place])}
        unlisted = (item for item in items if item.nodeid not in listed)
        others = {item for item in unlisted if not item.get_closest_marker("promise")}
        config.hook.pytest_deselected(items=[*others])
        items[:] = [item for item in items if item not in others]


class Recorder:
    """Collects the outcomes of a session. With xdist, the main process gets them all."""

    def __init__(self) -> None:
        self.report = Report()
        self._finished = 0
        #: The promises of each test that has passed its call.
        self._promises: dict[str, list[str]] = {}
        self._ended_shared_fixture = False

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self.report.problems.append(f"{report.nodeid} can't be collected")

    def pytest_fixture_post_finalizer(self, fixturedef: pytest.FixtureDef[object]) -> None:
        self._ended_shared_fixture |= fixturedef.scope != "function"

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        # xdist sends the attributes of a report to the main process.
        vars(report)["ended_shared_fixture"] = self._ended_shared_fixture
        vars(report)["promises"] = [mark.args[0] for mark in item.iter_markers("promise")]
        self._ended_shared_fixture = False
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        seconds = self.report.seconds.setdefault(report.nodeid, [0.0, 0.0])
        seconds[0 if report.when == "setup" else 1] += report.duration
        if report.when == "teardown":
            self._finished += 1
        if report.passed and report.when == "call":
            self._promises[report.nodeid] = getattr(report, "promises", [])
        if report.failed:
            self.report.failed = [*dict.fromkeys([*self.report.failed, report.nodeid])]
            # pytest blames the current test, but any user of the fixture may be the cause.
            if getattr(report, "ended_shared_fixture", False):
                self.report.problems.append(
                    f"the teardown of shared fixtures failed at {report.nodeid}"
                )

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, error: object) -> None:
        if error:
            self.report.problems.append("a worker crashed or hung")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        report = self.report
        report.passed = [test for test in self._promises if test not in report.failed]
        report.promises = [promise for test in report.passed for promise in self._promises[test]]
        if self._finished < session.testscollected:
            report.problems.append(f"only {self._finished} of {session.testscollected} tests ran")

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """List the files that took longest, with their fixtures. One process runs a whole file."""
        milliseconds: Counter[str] = Counter()
        for test, seconds in self.report.seconds.items():
            milliseconds[reports.file_of(test)] += round(1000 * sum(seconds))
        if len(milliseconds) > 1:
            terminalreporter.section("slowest files")
            for file, duration in milliseconds.most_common(SLOWEST_FILE_COUNT):
                terminalreporter.line(f"{duration / 1000:.1f}s {file}")
