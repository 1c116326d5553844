"""Traefik and wrk as containers on the overlay network of a `Rig`."""

from __future__ import annotations

import shlex

from benchmarks.rig import Rig
from benchmarks.rig.swarm import APP
from benchmarks.rivals import installed, traefik
from benchmarks.rivals.comparison import Load, Turn

INSTALL_WRK = "RUN apt-get update && apt-get install -y --no-install-recommends wrk"


class Client:
    """A container with wrk."""

    def __init__(self, rig: Rig) -> None:
        self._rig = rig
        rig.start_container("client", ["sleep", "infinity"], image=rig.image_with(INSTALL_WRK))

    def load(self, url: str, connections: int, expected: str) -> Load:
        def turn(seconds: int) -> Turn:
            load = self._rig.run_in("client", "wrk.py", url, connections, seconds, expected)
            return Turn(load["rate"], load["p99_ms"])

        return turn


def function_url(rig: Rig, name: str) -> str:
    return f"http://funker-gateway:8080/function/{rig.full_name(name)}"


def start_traefik(rig: Rig, name: str, port: int) -> str:
    """Start Traefik in front of the container `name`, and return Traefik's URL."""
    program = f"{APP}/traefik"
    routes = f"{APP}/routes.yaml"
    files = {
        program: installed.traefik().read_bytes(),
        routes: traefik.routes(f"{rig.full_name(name)}:{port}").encode(),
    }
    # The rig's files aren't executable.
    start = f"chmod +x {program} && exec {program} {shlex.join(traefik.options(':80', routes))}"
    rig.start_container("traefik", ["sh", "-c", start], files=files)
    return f"http://{rig.full_name('traefik')}"
