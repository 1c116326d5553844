"""The stages of `scripts/test release` that follow the suites. Each returns an exit code."""

from __future__ import annotations

import os
from collections.abc import Callable

import workspace

from suite_runner.execution import PYTEST
from suite_runner.plan import BY_FILE, end_to_end_processes

#: The engine of this Debian release stores images in containerd.
NEXT_ENGINE = "forky"
SOAK_MINUTES = 5


def next_engine() -> int:
    """Repeat the swarm suite on the next release of Docker."""
    env = {"FUNKER_LAB_DEBIAN": NEXT_ENGINE}
    return workspace.child(str(workspace.SCRIPTS / "test"), "release", "swarm", env=env)


def compiled() -> int:
    """Run the tests of router and gateway on the compiled modules that a released image has."""
    workspace.prepare()
    processes = end_to_end_processes(os.cpu_count() or 1)
    pytest = (*PYTEST, "-n", str(processes), *BY_FILE, "tests/integration", "tests/simulation")
    with workspace.compiled() as there:
        return workspace.child(*there, *pytest, env={"FUNKER_TESTS": "release"})


def soak() -> int:
    """Run `scripts/day` on each backend."""
    day = (str(workspace.SCRIPTS / "day"), "--minutes", str(SOAK_MINUTES), "--backend")
    return max(workspace.child(*day, backend) for backend in ("local", "swarm"))


STAGES: dict[str, Callable[[], int]] = {
    "next-engine": next_engine,
    "compiled": compiled,
    "soak": soak,
}
