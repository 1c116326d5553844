"""How the CLI session selects the backend for a command."""

from __future__ import annotations

import ast
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import funker
from funker.backends.local.state import StateDirectory
from funker.cli import main, session
from funker.cli.exit_codes import OK, USAGE
from tests.unit.cli.fake_backend import FakeBackend

PACKAGE = Path(funker.__file__).parent


class BackendChoice:
    """The backend of the last command."""

    backend_name = ""


@pytest.fixture
def choice(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> BackendChoice:
    """Record the choice instead of opening a backend. No variable names a backend."""
    for name in ("FUNKER_BACKEND", "FUNKER_CONTEXT", "DOCKER_HOST"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("FUNKER_STATE_DIR", str(tmp_path / "state"))
    choice = BackendChoice()

    def open_backend(cli_session: session.Session, **_: object) -> FakeBackend:
        choice.backend_name = cli_session.backend_name()
        return FakeBackend()

    monkeypatch.setattr(session, "open_backend", open_backend)
    return choice


@pytest.fixture
def controller(choice: BackendChoice) -> Iterator[None]:
    """Listen on the local controller's socket."""
    path = Path(StateDirectory.of(os.environ).agent_socket)
    path.parent.mkdir(parents=True, mode=0o700)
    with socket.socket(socket.AF_UNIX) as sock:
        sock.bind(str(path))
        sock.listen()
        yield
    path.unlink()
    path.parent.rmdir()


@pytest.mark.parametrize(
    ("words", "variables", "expected"),
    [
        ("ls", {}, "swarm"),
        ("ls", {"FUNKER_BACKEND": "local"}, "local"),
        ("ls --backend local", {}, "local"),
        ("--backend=local ls", {}, "local"),
        ("ls --backend swarm", {"FUNKER_BACKEND": "local"}, "swarm"),
        ("ls --backend local", {"FUNKER_BACKEND": "swarm"}, "local"),
        ("ls --context prod", {"FUNKER_BACKEND": "local"}, "swarm"),
        ("ls --context prod --backend swarm", {}, "swarm"),
        ("ls", {"FUNKER_BACKEND": "local", "FUNKER_CONTEXT": "prod"}, "local"),
        ("ls --backend local", {"FUNKER_CONTEXT": "prod"}, "local"),
    ],
)
def test_flags_take_precedence_over_environment_variables(
    choice: BackendChoice, monkeypatch: pytest.MonkeyPatch, words: str, variables, expected: str
) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert main.run(main.hoist_global_options(words.split())) == OK
    assert choice.backend_name == expected


@pytest.mark.usefixtures("controller")
@pytest.mark.parametrize(
    ("words", "variables", "expected"),
    [
        ("ls", {}, "local"),
        ("ls", {"DOCKER_HOST": "tcp://elsewhere:2375", "FUNKER_CONTEXT": "prod"}, "local"),
        ("ls --context prod", {}, "swarm"),
        ("ls --backend swarm", {}, "swarm"),
        ("ls", {"FUNKER_BACKEND": "swarm"}, "swarm"),
    ],
)
def test_a_local_controller_that_runs_is_found_unless_another_backend_is_named(
    choice: BackendChoice, monkeypatch: pytest.MonkeyPatch, words: str, variables, expected: str
) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert main.run(main.hoist_global_options(words.split())) == OK
    assert choice.backend_name == expected


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("ls --backend local --context prod", "exclude each other"),
        ("ls --backend carrier-pigeon", "'carrier-pigeon'"),
        ("ls --backend", "requires an argument"),
    ],
)
def test_invalid_backend_options_are_a_usage_error(
    choice: BackendChoice, capsys: pytest.CaptureFixture[str], words: str, message: str
) -> None:
    assert main.run(main.hoist_global_options(words.split())) == USAGE
    assert message in capsys.readouterr().err
    assert choice.backend_name == ""


def test_the_backend_is_selected_only_once(
    choice: BackendChoice, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli_session = session.Session()
    assert cli_session.backend_name() is session.BackendName.SWARM
    monkeypatch.setattr("funker.backends.local.is_running", lambda _: pytest.fail("asked again"))
    assert cli_session.backend_name() is session.BackendName.SWARM


@pytest.mark.parametrize("words", [["ls"], ["inspect", "add"], ["deploy", "--image", "a", "b"]])
def test_a_command_on_the_local_backend_never_loads_docker_s_library(
    tmp_path: Path, words: list[str]
) -> None:
    code = (
        "import sys; from funker.cli import main\n"
        f"main.run({['--backend', 'local', *words]})\n"
        "print(*(name for name in ('docker', 'requests') if name in sys.modules), file=sys.stdout)"
    )
    process = subprocess.run(
        [sys.executable, "-c", code],
        env={**os.environ, "FUNKER_STATE_DIR": str(tmp_path / "state")},
        capture_output=True,
        text=True,
        check=False,
    )
    assert process.returncode == 0, process.stderr
    assert process.stdout.splitlines()[-1].split() == [], process.stderr


def test_only_the_session_refers_to_a_specific_backend() -> None:
    references_by_file = {}
    for path in sorted(PACKAGE.rglob("*.py")):
        name = path.relative_to(PACKAGE).as_posix()
        if name.startswith(("backends/", "migrations/")) or name == "cli/session.py":
            continue
        if references := _backend_references(path.read_text()):
            references_by_file[name] = references
    # These name no backend, but a provider of Traefik and a volume driver of Docker.
    assert references_by_file == {
        "protocol/upstreams.py": ["swarm"],
        "spec/attachments.py": ["local"],
    }


@pytest.mark.parametrize(
    ("code", "count"),
    [
        ("from funker.backends.swarm.engine.client import connect", 1),
        ("import funker.backends.local.state", 1),
        ("from funker.backends import swarm, base", 1),
        ("if backend.name == 'swarm': pass", 1),
        ("match backend.name:\n  case 'local': pass", 1),
        ("x = backend.name in ('swarm', 'local')", 2),
        ("x = {'local': 1}[backend.name]", 1),
        ("isinstance(backend, Local)", 1),
        ("from funker.backends.base import Backend", 0),
        ("'''Where the swarm is, and local is not.'''", 0),
    ],
)
def test_the_scan_finds_each_kind_of_backend_reference(code: str, count: int) -> None:
    assert len(_backend_references(code)) == count


def _backend_references(code: str) -> list[str]:
    """Return a module's references to a single backend: imports, classes and the backend's name."""
    references = []
    for node in ast.walk(ast.parse(code)):
        match node:
            case ast.ImportFrom(module="funker.backends", names=names):
                references += [alias.name for alias in names if alias.name in ("swarm", "local")]
            case ast.ImportFrom(module=str(module)) if _is_backend_module(module):
                references.append(module)
            case ast.Import(names=names):
                references += [alias.name for alias in names if _is_backend_module(alias.name)]
            case ast.Constant(value="swarm" | "local" as word):
                references.append(word)
            case ast.Name(id="Swarm" | "Local" as word):
                references.append(word)
    return references


def _is_backend_module(module: str) -> bool:
    return module.startswith(("funker.backends.swarm", "funker.backends.local"))
