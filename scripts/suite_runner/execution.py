"""Runs a plan: installs its tools, starts its engines, runs pytest, and prints a summary."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

import workspace
from private_engine.errors import LabError, NotAllowed, NotPossible
from private_engine.permission import ensure_commands, in_ci

from suite_runner import leftovers
from suite_runner.plan import Plan, Run
from suite_runner.reruns import Reruns

PYTEST = ("python", "-m", "pytest", "-p", "suite_runner.pytest_plugin")
#: pytest's exit codes for invalid arguments, and if no test is selected.
USAGE_ERROR, NO_TESTS = 4, 5
#: In order of preference. The first takes half the CPU time, but Ubuntu has no such package.
BROWSERS = ("chromium-headless-shell", "chromium")
#: Saves time in all tiers but `release`, whose engines run as users' engines do. With the first
#: two, Docker's Go programs need a fifth less CPU time. The third raises the engines' priority,
#: because tests poll them.
ENGINE_TUNING = {"GOGC": "500", "GOMAXPROCS": "1", "FUNKER_LAB_GOES_FIRST": "1"}
LEFT_OUT_BY_QUICK = (
    "not run unless PostgreSQL is installed: the unit tests on PostgreSQL",
    "not run: lint, types, and most tests with processes, browsers and swarms: `scripts/test full`",
    "not run: more languages, real apps and the soak test: `scripts/test release`",
)


@dataclass(frozen=True)
class Engines:
    env: dict[str, str] = field(default_factory=dict)
    addresses: list[str] = field(default_factory=list)
    #: Why there is none, and how to get one.
    problem: str = ""


def execute(plan: Plan, *, engine: str, flaky_file: Path | None = None) -> int:
    """Run the tests, and return an exit code. `engine` is the address that the user has named.

    With `flaky_file`, failed tests are rerun once, and those that pass then are added to the file.

    Raises LabError if the virtualenv can't be created, the named engine can't be used, or a plan
    that may skip nothing lacks a tool or an engine.
    """
    started = time.monotonic()
    os.environ["FUNKER_TESTS"] = plan.tier
    if plan.tier != "release":
        os.environ.update(ENGINE_TUNING | dict(os.environ))
    codes: dict[str, int] = {}
    followers: dict[Run, Callable[[], int]] = {}
    with ExitStack() as cleanup, ThreadPoolExecutor(1) as setup, ExitStack() as running:
        os.environ.update(running.enter_context(leftovers.stopped_afterwards()))
        reruns = None
        if flaky_file:
            reports = Path(running.enter_context(TemporaryDirectory(prefix="funker-reports-")))
            reruns = Reruns(flaky_file, report_directory=reports)
        missing_tools = setup.submit(_provide_tools, plan)
        provided = setup.submit(_provide_engines, plan.engines, engine, cleanup)
        workspace.prepare()
        if plan.with_check:
            with workspace.beside(*_compile_command(plan)) as compiled:
                codes["scripts/check"] = workspace.child(str(workspace.SCRIPTS / "check"))
                compiled()
        in_copy = running.enter_context(workspace.compiled()) if plan.is_compiled else ()
        missing_tools.result()
        if not plan.may_skip:
            _require_all([*missing_tools.result(), provided.result().problem])
        # The engines take a while to start, so their runs start last.
        for run in sorted(plan.runs, key=lambda run: run.on_engines):
            if run.on_engines and plan.engines_wait:
                codes |= _follow_all(followers)
            engines = provided.result() if run.on_engines else Engines()
            if not (engines.problem and plan.tier == "quick"):
                command = [*in_copy, *_prepared_command(plan, run, engines)]
                env = engines.env | (reruns.variables(run.name) if reruns else {})
                followers[run] = running.enter_context(workspace.beside(*command, env=env))
        codes |= _follow_all(followers)
        for run in followers:
            if reruns and codes[run.name] not in (0, NO_TESTS):
                env = provided.result().env if run.on_engines else {}
                pytest = (*PYTEST, *plan.options)
                codes[run.name] = reruns.rerun(run.name, codes[run.name], pytest, env)
        no_engine = provided.result().problem

    if USAGE_ERROR in codes.values():  # further advice would hide pytest's message
        return USAGE_ERROR
    if {code for name, code in codes.items() if name != "scripts/check"} != {NO_TESTS}:
        # Some suites have tests on an engine only in `release`.
        codes = {name: code for name, code in codes.items() if code != NO_TESTS}
    fails_without_engine = bool(no_engine) and in_ci() and plan.tier != "quick"
    if len(plan.runs) > 1:
        _print_results(codes, seconds=time.monotonic() - started)
    for problem in missing_tools.result():
        print(f"tests without their tools: not run: {problem}")
    if no_engine:
        verdict = "FAILED, since this is CI" if fails_without_engine else "not run"
        print(f"tests on an engine: {verdict}: {no_engine}")
    if plan.tier == "quick":
        print(*LEFT_OUT_BY_QUICK, sep="\n")
    if reruns:
        codes["flaky tests"] = reruns.conclude()
    return next(filter(None, codes.values()), int(fails_without_engine))


def list_tests(plan: Plan) -> int:
    """Print the tests of a plan, without installing tools or starting engines.

    Returns pytest's exit code, which is `NO_TESTS` if any run is empty.
    """
    workspace.prepare()
    collect = (*PYTEST, "--collect-only", "--quiet", *plan.options)
    env = {"FUNKER_TESTS": plan.tier}
    codes = [workspace.child(*collect, *run.arguments(processes=1), env=env) for run in plan.runs]
    return next(filter(None, codes), 0)


def _require_all(problems: Sequence[str]) -> None:
    """Raise NotPossible if any tool or engine has a problem."""
    if any(problems):
        raise NotPossible(f"tests would be skipped: {'; '.join(filter(None, problems))}")


def _follow_all(followers: Mapping[Run, Callable[[], int]]) -> dict[str, int]:
    """Print each run's new output until the run ends, and return the exit codes by name."""
    return {run.name: follow() for run, follow in followers.items()}


def _compile_command(plan: Plan) -> list[str]:
    """Return a command that compiles the tests, which would otherwise take each process 15 s."""
    targets = {target for run in plan.runs if run.processes > 1 for target in run.targets}
    return ["sh", "-c", 'exec "$@" >/dev/null', "sh", *PYTEST, "--collect-only", *sorted(targets)]


def _prepared_command(plan: Plan, run: Run, engines: Engines) -> list[str]:
    """Do the work that all processes of a run would repeat, and return the run's command."""
    if len(engines.addresses) > 1:  # after a failure here, the tests build and report the error
        copy_images = ("python", "-m", "tests.swarm.shared_images", *engines.addresses)
        workspace.child(*copy_images, env=engines.env)
    processes = len(engines.addresses) if run.on_engines else run.processes
    return [*PYTEST, "--durations=15", *plan.options, *run.arguments(processes=processes)]


def _print_results(codes: Mapping[str, int], *, seconds: float) -> None:
    minutes, seconds = divmod(round(seconds), 60)
    print(f"\nafter {minutes}:{seconds:02} minutes:")
    for name, code in codes.items():
        print(f"{'FAILED' if code else 'passed'}: {name}")


def _provide_tools(plan: Plan) -> list[str]:
    """Install the plan's tools. Return what is missing; the tests that need it are skipped."""
    problems = [_install(plan.tools)]
    if plan.with_browser:
        preferred, fallback = ({browser: browser} for browser in BROWSERS)
        problems.append(_install(preferred) and _install(fallback))
    return [problem for problem in problems if problem]


def _install(tools: Mapping[str, str]) -> str:
    try:
        ensure_commands(dict(tools))
    except LabError as error:
        return f"{error.message} ({error.hint})"
    return ""


def _provide_engines(number: int, named: str, cleanup: ExitStack) -> Engines:
    if not number:
        return Engines()
    try:
        env, addresses = cleanup.enter_context(workspace.disposable_engines(number, named))
    except (NotPossible, NotAllowed) as error:
        if named:
            raise
        problem = f"{error.message} ({error.hint})"
        # A fixture skips the tests that need an engine, or in CI fails them.
        return Engines({"FUNKER_NO_ENGINE": problem}, problem=problem)
    return Engines({**env, "FUNKER_TEST_ENGINES": " ".join(addresses)}, addresses)
