"""Runs a plan: installs its tools, starts its engines, runs pytest, and prints a summary."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import workspace
from private_engine.errors import LabError, NotAllowed, NotPossible
from private_engine.permission import ensure_commands, in_ci

from suite_runner import leftovers, reruns
from suite_runner.plan import Plan, Run
from suite_runner.reports import REPORT_VARIABLE, Report, read_report

PYTEST = ("python", "-m", "pytest", "-p", "suite_runner.pytest_plugin")
#: pytest's exit codes for invalid arguments, and if no test is selected.
USAGE_ERROR, NO_TESTS = 4, 5


@dataclass(frozen=True)
class Engines:
    env: dict[str, str] = field(default_factory=dict)
    addresses: list[str] = field(default_factory=list)
    #: Why there is none, and how to get one.
    problem: str = ""


@dataclass
class Outcome:
    """What the runs of a plan did."""

    #: The exit code of each step.
    codes: dict[str, int] = field(default_factory=dict)
    reports: dict[Run, Report] = field(default_factory=dict)
    #: The tests that failed, and passed in the rerun.
    flaky: list[str] = field(default_factory=list)
    #: Lines for the summary: what didn't run, and what failed in the rerun.
    remarks: list[str] = field(default_factory=list)
    started: float = field(default_factory=time.monotonic)

    def conclude(self, *, may_rerun: bool) -> int:
        """Print the summary, and return the exit code of the command."""
        if USAGE_ERROR in self.codes.values():  # a summary would hide pytest's message
            return USAGE_ERROR
        # The targets may have tests in only some of the places.
        codes = {name: code for name, code in self.codes.items() if code != NO_TESTS} or self.codes
        if len(self.codes) > 1:
            minutes, seconds = divmod(round(time.monotonic() - self.started), 60)
            print(f"\nafter {minutes}:{seconds:02} minutes:")
            for name, code in codes.items():
                print(f"{'FAILED' if code else 'passed'}: {name}")
        if lines := [*self.remarks, *(reruns.summary(self.flaky) if may_rerun else ())]:
            print("", *lines, sep="\n")  # a crashed pytest leaves its last line unfinished
        return next(filter(None, codes.values()), int(len(self.flaky) > reruns.MAX_FLAKY))


def execute(plan: Plan, *, engine: str, may_rerun: bool) -> Outcome:
    """Run the tests. `engine` is the address that the user has named.

    Raises LabError if the virtualenv can't be created, the named engine can't be used, or a plan
    that may skip nothing lacks a tool or an engine.
    """
    outcome = Outcome(remarks=[*plan.remarks])
    with ExitStack() as cleanup, ThreadPoolExecutor(1) as setup, ExitStack() as running:
        token = running.enter_context(leftovers.stopped_afterwards())
        cleanup.enter_context(
            patch.dict(os.environ, plan.env, **token)
        )  # none reaches the next job
        missing_tools = setup.submit(_provide_tools, plan)
        engines = setup.submit(_provide_engines, plan, engine, cleanup)
        workspace.prepare_tests()
        if plan.with_check:
            outcome.codes["scripts/check"] = workspace.child(str(workspace.SCRIPTS / "check"))
        in_copy = running.enter_context(workspace.compiled()) if plan.is_compiled else ()
        outcome.remarks += missing_tools.result()
        # With `CI`, a fixture that finds no engine or tool fails, and doesn't skip its tests. Only
        # pytest gets it, because here it would allow a private engine without the user's consent.
        as_in_ci = () if plan.may_skip else ("env", "CI=true")
        pytest = [*in_copy, *as_in_ci, *PYTEST, *plan.options]
        # One after another: busy engines would leave other tests almost no CPU time.
        for run in plan.runs:
            own = engines.result() if run.place.on_engines else Engines()
            processes = len(own.addresses[: run.processes]) if own.env else run.processes
            code, report = _session([*pytest, *run.arguments(processes=processes)], own)
            if may_rerun and code not in (0, NO_TESTS):
                code = _rerun(code, report, pytest, own, outcome)
            outcome.codes[run.place.name], outcome.reports[run] = code, report
        if problem := engines.result().problem:
            outcome.remarks.append(f"tests on an engine: not run: {problem}")
    return outcome


def list_tests(plan: Plan) -> int:
    """Print the tests of a plan, without installing tools or starting engines.

    Returns pytest's exit code, which is `NO_TESTS` if all runs are empty.
    """
    workspace.prepare()
    collect = (*PYTEST, "--collect-only", "--quiet", *plan.options)
    codes = {
        workspace.child(*collect, *run.arguments(processes=1), env=plan.env) for run in plan.runs
    }
    return max(codes - {NO_TESTS}, default=NO_TESTS)


def _session(command: Sequence[str], engines: Engines) -> tuple[int, Report]:
    """Run pytest, and return its exit code and its report."""
    with TemporaryDirectory(prefix="funker-report-") as directory:
        file = Path(directory, "report")
        code = workspace.child(*command, env={**engines.env, REPORT_VARIABLE: str(file)})
        return code, read_report(file)


def _rerun(code: int, first: Report, pytest: list[str], engines: Engines, outcome: Outcome) -> int:
    """Repeat the failed tests of a run in one process, and return the run's new exit code."""
    if reason := reruns.reason_not_to_rerun(code, first):
        outcome.remarks.append(f"not rerun: {reason}")
        return code
    print("\nrerunning alone what has failed", flush=True)
    code, second = _session([*pytest, *first.failed], engines)
    failures = reruns.failures_after_rerun(first.failed, code, second)
    outcome.remarks += failures
    outcome.flaky += second.passed
    first.promises += second.promises
    return int(bool(failures))


def _provide_tools(plan: Plan) -> list[str]:
    """Install the plan's tools, and return a remark if that fails. Raises LabError."""
    try:
        ensure_commands(dict(plan.tools))
    except LabError as error:
        if not plan.may_skip:
            raise
        return [f"tests without their tools: not run: {error.message} ({error.hint})"]
    return []


def _provide_engines(plan: Plan, named: str, cleanup: ExitStack) -> Engines:
    if not plan.engines:
        return Engines()
    try:
        env, addresses = cleanup.enter_context(
            workspace.disposable_engines(plan.engines, named, nodes=plan.nodes)
        )
    except (NotPossible, NotAllowed) as error:
        if named or in_ci() or not plan.may_skip:
            raise
        problem = f"{error.message} ({error.hint})"
        return Engines({"FUNKER_NO_ENGINE": problem}, problem=problem)  # a fixture skips the tests
    env = {**env, "FUNKER_TEST_ENGINES": " ".join(addresses)}
    if len(addresses) > 1:  # after a failure here, the tests build and report the error
        workspace.prepare()
        workspace.child("python", "-m", "tests.swarm.shared_images", *addresses, env=env)
    return Engines(env, addresses)
