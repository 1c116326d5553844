"""A runtime with its own Python and libraries."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from funker.images.dockerfiles import relocatable_python
from tests.integration.conftest import free_port


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """Build the runtime, and return the command for its Python."""
    home = tmp_path_factory.mktemp("relocated") / "funker"
    subprocess.run([sys.executable, relocatable_python.__file__, home], check=True)
    return [f"{home}/ld.so", "--library-path", f"{home}/lib", f"{home}/bin/python3", "-I"]


def test_the_directory_needs_no_other_program_or_library(python: list[str]) -> None:
    code = """
import funker_runtime, http.client, json, sys, zmq
from funker_runtime import main_loop, settings
from funker_runtime.handlers.web import server_handler
with open("/proc/self/maps") as maps:
    mapped = {line.split()[5] for line in maps if "r-xp" in line and "/" in line}
print(json.dumps([*mapped, *sys.path]))
"""
    done = subprocess.run([*python, "-c", code], env={}, stdout=subprocess.PIPE, check=True)
    home = str(Path(python[0]).parent)
    used = json.loads(done.stdout)
    assert used
    assert [path for path in used if not path.startswith(home)] == []


def test_a_replica_runs_from_the_directory(python: list[str], start_replica) -> None:
    port = str(free_port())
    command = [*python, "-m", "funker_runtime", sys.executable, "-m", "http.server", port]
    replica = start_replica("", command=command, FUNKER_SERVER_PORT=port, PYTHONPATH="")
    with pytest.raises(Exception, match="status 501"):  # the server doesn't support POST
        replica()
