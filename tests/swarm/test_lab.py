"""Tests scripts/lab with a second lab, beside the lab of the engine under test."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import docker
import pytest
from private_engine.state import BASE_IMAGE
from suite_runner import leftovers

from tests.cluster import require_lab

ROOT = Path(__file__).resolve().parents[2]
SCRIPT = ROOT / "scripts" / "lab"
#: Commands whose output shows traces of a lab.
INSPECTION_COMMANDS = [
    ["ip", "-brief", "address"],
    ["ip", "netns", "list"],
    ["ip", "route", "show", "table", "all"],
    ["iptables", "-S"],
    ["iptables", "-t", "nat", "-S"],
    ["find", "/sys/fs/cgroup", "-maxdepth", "2", "-type", "d"],
    ["cat", "/proc/mounts"],
]


class Lab:
    """A lab in its own directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def __call__(self, *arguments: str) -> str:
        environment = {**os.environ, "FUNKER_LAB_DIR": str(self.directory)}
        return run(str(SCRIPT), *arguments, env=environment)

    @property
    def state(self) -> dict[str, object]:
        state: dict[str, object] = json.loads((self.directory / "lab.json").read_text())
        return state

    def client(self) -> docker.DockerClient:
        return docker.DockerClient(f"unix://{self.directory}/node1/docker.sock")

    def kill_engine(self) -> None:
        """Kill the engine, like a crash. Its containers go on, and nothing cleans up."""
        engines = self.state["engines"]
        assert isinstance(engines, dict)
        os.kill(engines["1"]["pid"], signal.SIGKILL)


def run(*command: str, env: dict[str, str] | None = None) -> str:
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=env, check=False
    )
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout


@pytest.fixture
def separate_lab(engine: docker.DockerClient) -> Iterator[Lab]:
    """A lab that isn't up yet."""
    require_lab(engine)
    with tempfile.TemporaryDirectory(prefix="funker-", dir="/tmp") as parent:
        lab = Lab(Path(parent, "lab"))
        try:
            yield lab
        finally:
            lab("down")


def traces(lab_slot: object) -> list[str]:
    """Return all lines of `INSPECTION_COMMANDS` that mention the lab with this number."""
    lines = [line for command in INSPECTION_COMMANDS for line in run(*command).splitlines()]
    return [line for line in lines if f"funker{lab_slot}" in line or f"10.77.{lab_slot}." in line]


def test_a_lab_leaves_the_machine_as_it_was_even_after_its_engine_crashed(
    separate_lab: Lab, engine: docker.DockerClient
) -> None:
    lab = separate_lab
    lab("up", "--private-engine")
    state = lab.state
    lab("up", "--private-engine")
    assert lab.state == state, "a second `up` has changed a healthy lab"
    slot = state["slot"]
    client = lab.client()
    container = client.containers.run(BASE_IMAGE, ["sleep", "1000"], detach=True)
    client.close()
    assert traces(slot)

    lab.kill_engine()
    lab("down")

    lab("down")  # a second `down` does no harm

    assert traces(slot) == []
    assert not lab.directory.exists()
    assert str(container.id) not in run("ps", "-e", "-o", "args")
    assert engine.ping(), "the other lab's engine was stopped"


def test_a_run_stops_a_lab_that_its_tests_have_left(separate_lab: Lab, engine, monkeypatch) -> None:
    with leftovers.stopped_afterwards() as variables:
        monkeypatch.setenv(leftovers.MARKER, variables[leftovers.MARKER])
        separate_lab("up", "--private-engine")
    assert not separate_lab.directory.exists()
    assert engine.ping(), "the other lab's engine was stopped"


def test_a_missing_package_gives_a_non_root_user_the_install_command(
    engine: docker.DockerClient,
) -> None:
    require_lab(engine)  # so we are root
    user = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"]
    with tempfile.TemporaryDirectory(prefix="funker-", dir="/tmp") as clone:
        for path in (
            "scripts",
            "pyproject.toml",
            "constraints.txt",
            ".python-version",
            ".node-version",
        ):
            Path(clone, path).parent.mkdir(parents=True, exist_ok=True)
            run("cp", "-r", str(ROOT / path), f"{clone}/{path}")
        # Debian's Python has no such module without the package for virtual environments.
        Path(clone, "ensurepip.py").write_text("raise ImportError")
        run("chown", "-R", "nobody:", clone)
        done = subprocess.run(
            [*user, f"{clone}/scripts/demo", "--local"],
            env={"PATH": "/usr/local/bin:/usr/bin:/bin", "PYTHONPATH": clone},
            capture_output=True,
            text=True,
            check=False,
        )

    assert done.returncode == 3
    assert done.stderr.splitlines() == [
        "lab: error: missing here: python3.15-venv, and only root may install it",
        "lab: hint: run `sudo apt-get install python3.15-venv`, and this again",
    ]
