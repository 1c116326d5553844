"""A local controller, and a command line that runs in this process under a memory limit."""

from __future__ import annotations

import io
import os
import resource
import sys
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import NamedTuple, NoReturn

import pytest

from funker.backends.local.install import lifecycle
from funker.cli import fleet_client, main, router_address
from funker.cli.foreground import group
from funker.client.transport import direct
from funker.images.source import git
from funker.protocol.errors import FunkerError
from tests import command_tree, engine_guard
from tests.integration.local.conftest import Machine, TemporaryMachine
from tests.ports import free_port

#: How much memory a command may allocate.
MEMORY_LIMIT_BYTES = 512 * 1024 * 1024
#: The size of the file `huge_file`, which is sparse.
HUGE_FILE_BYTES = 4 * MEMORY_LIMIT_BYTES
#: The longest error output that counts as clear, in characters.
MAX_ERROR_CHARS = 3000

HANDLER = "def handle(body=None, **arguments):\n    return 1\n"


def limit_memory(pid: int) -> tuple[int, int]:
    """Let a process allocate only `MEMORY_LIMIT_BYTES` more. Return its previous limits."""
    in_use = int(Path(f"/proc/{pid}/statm").read_text().split()[0]) * resource.getpagesize()
    _, hard_limit = resource.prlimit(pid, resource.RLIMIT_AS)
    return resource.prlimit(pid, resource.RLIMIT_AS, (in_use + MEMORY_LIMIT_BYTES, hard_limit))


def assert_none(problems: list[str] | dict[str, str]) -> None:
    """Fail with a list of all problems. A mapping has one for each case, or ""."""
    if isinstance(problems, dict):
        problems = [f"{case}: {problem}" for case, problem in problems.items() if problem]
    if problems:
        pytest.fail(_printable("\n".join(problems)), pytrace=False)


def _printable(text: str) -> str:
    """Escape lone surrogates, on which xdist would abort the whole run."""
    return text.encode(errors="backslashreplace").decode()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    report.sections = [(title, _printable(text)) for title, text in report.sections]
    return report


class Outcome(NamedTuple):
    code: int
    stderr: str

    @property
    def error(self) -> str:
        """The error with its hint, without the progress messages before it."""
        return self.stderr[self.stderr.find("error: ") :] if "error: " in self.stderr else ""

    @property
    def problem(self) -> str:
        """Why the outcome is neither a success nor a clear error, or ""."""
        if "error: unexpected " in self.stderr or "Traceback (most" in self.stderr:
            return f"crashed: {self.stderr[-300:]!r}"
        if len(self.error) > MAX_ERROR_CHARS:
            return f"an error of {len(self.error)} characters: {self.error[:100]!r}"
        return ""


class Accepted(FunkerError):
    """Raised in place of a step that would run until interrupted, or connect to another host."""

    exit_code = 0


class CommandLine:
    def __init__(self, capture: pytest.CaptureFixture[bytes]) -> None:
        self._capture = capture

    def __call__(self, *words: str, stdin: Path = Path(os.devnull)) -> Outcome:
        with stdin.open() as file, pytest.MonkeyPatch.context() as patch:
            patch.setattr(sys, "stdin", file)
            stderr = io.StringIO()
            patch.setattr(sys, "stderr", stderr)
            limits = limit_memory(os.getpid())
            try:
                code = main.run(main.hoist_global_options(words))
            finally:
                resource.setrlimit(resource.RLIMIT_AS, limits)
        self._capture.readouterr()
        return Outcome(code, stderr.getvalue())


@pytest.fixture(scope="module")
def controller() -> Iterator[Machine]:
    """A controller with a gateway and the function `add`. Its processes have a memory limit."""
    with TemporaryMachine() as machine:
        machine.backend.up({"FUNKER_HTTP": str(free_port()), "FUNKER_REMOTE_DEPLOY": "1"})
        machine.deploy(HANDLER, isolation="none", triggers={"subscribe": "*"})
        for name, pid in machine.controller().items():
            if name != "agent":  # replicas would inherit its limit
                limit_memory(pid)
        yield machine


@pytest.fixture
def run(
    controller: Machine,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsysbinary: pytest.CaptureFixture[bytes],
) -> CommandLine:
    """Runs commands in a directory that has the source `src`."""

    def accept(*_, **__) -> NoReturn:
        raise Accepted("accepted")

    for name in [name for name in os.environ if name.startswith("FUNKER_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("FUNKER_BACKEND", "local")
    monkeypatch.setenv("FUNKER_STATE_DIR", str(controller.root))
    monkeypatch.setenv("DOCKER_HOST", engine_guard.NO_ENGINE)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "docker"))
    monkeypatch.setattr(lifecycle, "up", accept)
    monkeypatch.setattr(group, "temporary_functions", accept)
    monkeypatch.setattr(router_address, "connect", accept)
    monkeypatch.setattr(direct, "Direct", accept)
    monkeypatch.setattr(fleet_client, "open_transport", accept)
    monkeypatch.setattr(git, "run_git", accept)
    monkeypatch.setattr("webbrowser.open", accept)
    command_tree.reuse_parser(monkeypatch)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "src").mkdir()
    (tmp_path / "src" / "handler.py").write_text(HANDLER)
    return CommandLine(capsysbinary)


@pytest.fixture(scope="session")
def huge_file(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    file = tmp_path_factory.mktemp("huge") / "huge"
    with file.open("wb") as opened:
        opened.truncate(HUGE_FILE_BYTES)
    yield file
    file.unlink()
