"""A swarm of several nodes, separate from the engine under test, so that tests can kill nodes."""

from __future__ import annotations

import contextlib
import os
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import docker
import pytest

from tests.swarm import shared_images

LAB = Path(__file__).resolve().parent.parent / "scripts" / "lab"


@dataclass(frozen=True)
class Cluster:
    """Several engines in one swarm. `env` has variables for commands; `lab(...)` can kill nodes."""

    directory: Path
    env: dict[str, str] = field(default_factory=dict)

    @property
    def hosts(self) -> list[str]:
        """DOCKER_HOST of each node, the manager first."""
        return self.env["FUNKER_LAB_NODES"].split()

    @property
    def registry(self) -> str:
        """HOST:PORT of a registry for all nodes."""
        return self.env["FUNKER_LAB_REGISTRY"]

    def read_env(self) -> None:
        """Fill `env` with the variables of the running lab."""
        exports = shlex.split(self.lab("env").replace("export ", ""))
        self.env.update(pair.split("=", 1) for pair in exports)

    def lab(self, *arguments: str) -> str:
        """Run `scripts/lab ARGUMENTS` on this cluster, and return the standard output."""
        done = subprocess.run(
            [LAB, *arguments],
            env={**os.environ, "FUNKER_LAB_DIR": str(self.directory)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, f"lab {shlex.join(arguments)}: {done.stderr}"
        return done.stdout


def require_lab(engine: docker.DockerClient) -> Path:
    """Return the directory of the engine's lab, or skip the test if it isn't from `scripts/lab`.

    On a user's machine, tests start no further engines, and remove nothing that isn't theirs.
    """
    labels = dict(label.split("=", 1) for label in engine.info().get("Labels") or [])
    if "funker.lab" not in labels:
        pytest.skip("needs an engine of scripts/lab")
    return Path(labels["funker.lab"])


@contextlib.contextmanager
def another_lab(
    engine: docker.DockerClient, *, nodes: int, registry: bool = False
) -> Iterator[Cluster]:
    """Start another swarm, or skip the test if the engine under test isn't from `scripts/lab`.

    The new manager gets the images of the controller and the runtime from `engine`, which saves
    building them again. Tests that need no engines of their own use the fixture `shared_lab`.
    """
    require_lab(engine)
    with new_lab(nodes=nodes, registry=registry) as cluster:
        with contextlib.ExitStack() as stack:
            manager, *workers = (
                stack.enter_context(contextlib.closing(docker.DockerClient(host, timeout=300)))
                for host in cluster.hosts
            )
            shared_images.share(engine, manager)
            if workers:  # all nodes need the same base, but have to pull everything else
                shared_images.copy([os.environ["FUNKER_BASE"]], engine, *workers)
        yield cluster


@contextlib.contextmanager
def new_lab(*, nodes: int, registry: bool = False) -> Iterator[Cluster]:
    """Start a swarm, beside any others on this machine."""
    # A short path: the engines' sockets lie deep below, and the path of a socket is limited.
    with tempfile.TemporaryDirectory(prefix="funker-", dir="/tmp") as directory:
        cluster = Cluster(Path(directory))
        try:
            cluster.lab("up", "--nodes", str(nodes), "--private-engine")
            if registry:
                cluster.lab("registry")
            cluster.read_env()
            yield cluster
        finally:
            cluster.lab("down")
