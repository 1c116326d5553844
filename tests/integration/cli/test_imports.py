"""The most frequent commands start fast, because they import only what they need."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator

import pytest

from funker.cli import main
from tests.integration.local.conftest import Machine, TemporaryMachine

#: Modules that none of these commands needs, and that take 3 ms or more with their dependencies.
HEAVY = {
    "asyncio",
    "cryptography",
    "docker",
    "requests",
    "rich",
    "ruamel",
    "sqlalchemy",
    "funker.backends.local.builder.snapshot",
    "funker.backends.local.rollout",
    "funker.deploy.deployer",
    "funker.project.reader",
    "funker_runtime",
}
PROGRAM = """
import sys
from funker.cli.main import run
assert run(sys.argv[1:]) == 0
print(*sys.modules, file=sys.stderr)
"""


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    with TemporaryMachine() as machine:
        machine.up()
        machine.deploy("def handle(): return 1", isolation="none")
        yield machine


@pytest.mark.parametrize(
    ("command", "unneeded"),
    [
        ("--help", {"zmq", "funker.backends.base", "funker.spec.function"}),
        (
            "call add",
            {"funker.cli.commands.deploy", "funker.cli.commands.functions", "funker.spec.function"},
        ),
        ("ls", {"funker.cli.commands.deploy", "funker.cli.commands.call"}),
    ],
)
def test_a_command_imports_no_heavy_module(
    machine: Machine, command: str, unneeded: set[str]
) -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, *command.split()],
        env=machine.environ,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    imported = set(done.stderr.split())
    assert "typer" in imported
    assert not imported & (HEAVY | unneeded), "import it in the function that uses it"


def test_the_fast_help_matches_the_help_of_the_fully_loaded_commands(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main.run(["--help"]) == 0
    summaries = capsys.readouterr().out
    assert main.run([]) == 0
    assert capsys.readouterr().out == summaries
