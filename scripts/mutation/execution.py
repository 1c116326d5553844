"""Runs tests in a forked process, and makes them import a mutant in place of its module.

A mutant exists only as bytecode in a temporary cache. So the working tree stays as it is, and the
programs that tests start import the mutant, too.
"""

from __future__ import annotations

import contextlib
import importlib.util
import os
import py_compile
import resource
import signal
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Literal, NamedTuple

import hypothesis
import pytest

#: An `invalid` mutant makes an import or the collection fail, so no test has judged it.
Verdict = Literal["caught", "timeout", "survived", "invalid"]

#: Stops a mutant that fills the memory in an endless loop.
MEMORY_LIMIT_BYTES = 4 << 30
#: Stops a mutant that waits forever: seconds on the clock for each second of the CPU limit.
WALL_CLOCK_FACTOR = 20
_PYTEST_OPTIONS = (
    *("--exitfirst", "--quiet", "--quiet", "--assert=plain", "--tb=no", "-rfE"),
    *("-p", "no:cacheprovider", "-k", "not postgresql"),
)
_VERDICTS: dict[int, Verdict] = {
    pytest.ExitCode.OK: "survived",
    pytest.ExitCode.TESTS_FAILED: "caught",
    -signal.SIGPROF: "timeout",
    -signal.SIGALRM: "timeout",
}


class Run(NamedTuple):
    verdict: Verdict
    cpu_s: float
    #: What pytest has printed, which names the test that has failed.
    output: str


@contextlib.contextmanager
def temporary_bytecode() -> Iterator[None]:
    """Give this process and its descendants a bytecode cache of their own."""
    with tempfile.TemporaryDirectory(prefix="funker-bytecode-") as directory:
        sys.pycache_prefix = os.environ["PYTHONPYCACHEPREFIX"] = directory
        yield


@contextlib.contextmanager
def imported_as(module: Path, source: str) -> Iterator[None]:
    """Make imports of the module run this source. Needs `temporary_bytecode`."""
    assert sys.pycache_prefix
    mutant = Path(sys.pycache_prefix, "mutant.py")
    mutant.write_text(source, "utf-8")
    cached = importlib.util.cache_from_source(str(module))
    # Python doesn't compare such bytecode with the source file.
    unchecked = py_compile.PycInvalidationMode.UNCHECKED_HASH
    py_compile.compile(str(mutant), cached, str(module), doraise=True, invalidation_mode=unchecked)
    try:
        yield
    finally:
        Path(cached).unlink()


def run_tests(tests: str, *, cpu_limit_s: float) -> Run:
    """Run a file or a directory of tests, until one of them fails."""
    with tempfile.TemporaryDirectory(prefix="funker-mutant-") as directory:
        output = Path(directory, "output")
        output.touch()
        if (pid := os.fork()) == 0:
            try:
                _confine(output, cpu_limit_s)
                os._exit(_run_pytest(tests, directory))
            finally:
                os._exit(pytest.ExitCode.INTERNAL_ERROR)
        try:
            _, status, usage = os.wait4(pid, 0)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGKILL)  # with the programs that tests have started
        verdict = _VERDICTS.get(os.waitstatus_to_exitcode(status), "invalid")
        return Run(verdict, usage.ru_utime + usage.ru_stime, output.read_text("utf-8").strip())


def _confine(output: Path, cpu_limit_s: float) -> None:
    os.setpgid(0, 0)
    descriptor = os.open(output, os.O_WRONLY)
    for stream in (sys.stdout, sys.stderr):
        os.dup2(descriptor, stream.fileno())
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_LIMIT_BYTES, MEMORY_LIMIT_BYTES))
    signal.setitimer(signal.ITIMER_PROF, cpu_limit_s)
    signal.setitimer(signal.ITIMER_REAL, cpu_limit_s * WALL_CLOCK_FACTOR)


def _run_pytest(tests: str, directory: str) -> int:
    os.environ.pop("FUNKER_TESTS", None)  # the usual number of random cases
    hypothesis.configuration.set_hypothesis_home_dir(directory)
    # The suites' profiles inherit this. One failing example is enough, and a slow one isn't a bug.
    hypothesis.settings.register_profile(
        "mutants",
        phases=[hypothesis.Phase.explicit, hypothesis.Phase.generate],
        report_multiple_bugs=False,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    hypothesis.settings.load_profile("mutants")
    collection = _CollectionErrors()
    code = pytest.main([*_PYTEST_OPTIONS, f"--basetemp={directory}/tests", tests], [collection])
    return pytest.ExitCode.INTERRUPTED if collection.has_failed else code


class _CollectionErrors:
    """With `--exitfirst`, pytest's exit code doesn't tell a collection error from a failed test."""

    has_failed = False

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self.has_failed |= report.failed
