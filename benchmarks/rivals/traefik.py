"""Traefik with one route to one server: its defaults, without version checks and usage reports."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

from benchmarks.rig.processes import responds, running
from benchmarks.rivals import installed

OFFLINE_OPTIONS = ("--global.checknewversion=false", "--global.sendanonymoususage=false")
_ROUTES = """
http:
  routers:
    app: {{rule: "PathPrefix(`/`)", service: app}}
  services:
    app: {{loadBalancer: {{servers: [url: "http://{server}"]}}}}
"""


def routes(server: str) -> str:
    """Return the dynamic configuration for a server at HOST:PORT."""
    return _ROUTES.format(server=server)


def options(address: str, routes_file: str) -> list[str]:
    return [
        f"--entrypoints.web.address={address}",
        f"--providers.file.filename={routes_file}",
        *OFFLINE_OPTIONS,
    ]


@contextlib.contextmanager
def proxy(address: str, server: str, *, path: str = "/") -> Iterator[int]:
    """Run Traefik on this machine. Yields its PID once the server responds at `path`."""
    with tempfile.TemporaryDirectory(prefix="funker-bench-") as home:
        file = Path(home, "routes.yaml")
        file.write_text(routes(server))
        with running(
            [installed.traefik(), *options(address, str(file))],
            env=installed.environment(Path(home)),
            is_ready=lambda: responds(f"http://{address}{path}"),
        ) as pid:
            yield pid
