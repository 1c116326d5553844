"""On a swarm, functions of each language use their libraries and call other functions."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.local.test_conventions import with_manager_in_commands

#: The functions that tests/integration runs on the local backend.
FUNCTIONS = Path(__file__).parents[1] / "integration" / "local" / "languages"
LANGUAGES = sorted(directory.name for directory in FUNCTIONS.iterdir())


@pytest.fixture(scope="module")
def _double(control_plane: str, funker, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Deploy the function that the others call. Most languages call through the gateway."""
    source = tmp_path_factory.mktemp("source") / "double.py"
    source.write_text("def handle(x): return 2 * x\n")
    funker.ok("deploy", source, "double")
    yield
    funker.ok("rm", "-y", "double")


@pytest.mark.usefixtures("_double")
@pytest.mark.parametrize(
    ("language", "isolation"), [*zip(LANGUAGES, itertools.cycle(["container", "process"]))]
)
def test_a_function_has_its_library_and_calls_others(
    funker, name: str, language: str, isolation: str
) -> None:
    funker.ok("deploy", FUNCTIONS / language, name, "--isolation", isolation)
    assert funker.ok("call", name, "do=library", "x=2").json == 6
    assert funker.ok("call", name, "do=call", "x=21").json == 42


@pytest.mark.usefixtures("control_plane")
@pytest.mark.parametrize("fixture", ["new-pnpm", "new-yarn", "yarn"])
def test_a_package_manager_runs_scripts_on_a_read_only_file_system(
    funker, name: str, tmp_path: Path, fixture: str
) -> None:
    source = with_manager_in_commands(tmp_path / "shop", fixture, {})
    assert "migrated" in funker.ok("deploy", source, name).stderr
    assert funker.ok("call", name).stdout == "production 1"


def test_a_syntax_error_in_a_handler_fails_the_deploy(funker, name: str, tmp_path: Path) -> None:
    for file in ("handler.mjs", "handler.ts"):
        (tmp_path / file).write_text("export function handle( {")
        broken = funker("deploy", tmp_path, name)
        assert broken.code != 0
        assert "SyntaxError" in broken.stderr
        (tmp_path / file).unlink()
