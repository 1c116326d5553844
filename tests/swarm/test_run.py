"""`funker run --backend swarm` creates a service, and removes the service at the end."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.command_line import FUNKER

pytestmark = pytest.mark.swarm


@pytest.fixture
def source(tmp_path: Path) -> Path:
    directory = tmp_path / "doubled"
    directory.mkdir()
    (directory / "handler.py").write_text(
        "def handle(x):\n    print('x is', x)\n    return 2 * x\n"
    )
    return directory


def _services(engine) -> list[str]:
    return [service.name for service in engine.services.list()]


def test_run_with_a_call_creates_a_service_and_removes_it_afterwards(funker, engine, source):
    done = funker.ok("run", source, "--backend", "swarm", "--call", '{"x": 4}')

    assert done.stdout == "8\n"
    assert "creating the service doubled-" in done.stderr
    assert not [name for name in _services(engine) if name.startswith("doubled-")]


def test_ctrl_c_removes_the_service(engine, source, name, tmp_path):
    stderr_file = tmp_path / "stderr"
    with (
        stderr_file.open("w") as stderr,
        subprocess.Popen(
            [FUNKER, "run", "-r", source, "--backend", "swarm", "-n", name],
            env=os.environ,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=stderr,
        ) as process,
    ):
        deadline = time.monotonic() + 120
        while "Call it" not in stderr_file.read_text():
            assert process.poll() is None, stderr_file.read_text()
            assert time.monotonic() < deadline, stderr_file.read_text()
            time.sleep(0.1)
        assert name in _services(engine)

        process.send_signal(signal.SIGINT)

        assert process.wait(120) == 130
    assert name not in _services(engine)


def test_run_refuses_the_name_of_an_existing_function(funker, engine, source, name):
    funker.ok("deploy", source, name)

    done = funker("run", source, "--backend", "swarm", "-n", name, "--call", '{"x": 4}')

    assert done.code == 2
    assert done.stderr.startswith(f"error: a function {name} already exists\n")
    assert name in _services(engine)
