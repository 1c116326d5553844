"""On a swarm, functions of each language use their libraries and call other functions."""

from __future__ import annotations

from pathlib import Path

import pytest

pytestmark = [pytest.mark.swarm, pytest.mark.release]

#: The functions that tests/integration runs on the local backend.
FUNCTIONS = Path(__file__).parents[1] / "integration" / "local" / "languages"


@pytest.mark.usefixtures("control_plane")  # other languages call through the gateway
@pytest.mark.parametrize("isolation", ["container", "process"])
@pytest.mark.parametrize("language", sorted(directory.name for directory in FUNCTIONS.iterdir()))
def test_a_function_has_its_library_and_calls_others(
    funker, name: str, tmp_path: Path, language: str, isolation: str
) -> None:
    (tmp_path / "double.py").write_text("def handle(x): return 2 * x\n")
    funker.ok("deploy", tmp_path / "double.py", "double")
    funker.ok("deploy", FUNCTIONS / language, name, "--isolation", isolation)
    assert funker.ok("call", name, "do=library", "x=2").json == 6
    assert funker.ok("call", name, "do=call", "x=21").json == 42
    funker.ok("rm", "-y", "double")


def test_a_syntax_error_in_a_handler_fails_the_deploy(funker, name: str, tmp_path: Path) -> None:
    for file in ("handler.mjs", "handler.ts"):
        (tmp_path / file).write_text("export function handle( {")
        broken = funker("deploy", tmp_path, name)
        assert broken.code != 0
        assert "SyntaxError" in broken.stderr
        (tmp_path / file).unlink()
