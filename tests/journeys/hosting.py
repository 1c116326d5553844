"""Deploys the apps in `websites/` as users do, and kills processes, on each backend."""

from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Protocol

import docker
import pytest

from funker.backends.local.backend import Local
from funker.images.languages.language_versions import DEFAULT_BASE
from funker.protocol.status import FunctionStatus, RouterStatus
from tests.image_names import local_image
from tests.journeys.conftest import LocalPlatform, Platform
from tests.journeys.website import Website
from tests.ports import free_port
from tests.waiting import until

APPS = Path(__file__).parent / "websites"
#: The port in each app's Dockerfile or settings.
PORTS = {"python": "3000", "node": "3000", "nginx": "80"}
#: How each app starts without a Dockerfile.
COMMANDS = {
    "python": f"exec {sys.executable} -m uvicorn shop:app --port $PORT --log-level warning",
    "node": "exec node server.js",
    "nginx": 'exec nginx -p . -c "$PWD/nginx.conf" -g "user $(id -un); pid $TMPDIR/nginx.pid;"',
}
#: A file of each app, larger than the longest body of an ordinary call.
CATALOGUE = random.Random(1).randbytes(20_000_000)


class Hosting(Protocol):
    platform: Platform

    def deploy_arguments(self, source: Path, app: str, ledger: Path) -> tuple[str, ...]:
        """Return the words for `funker deploy` that name the app, its port and its ledger."""

    def kill_server(self, server: str) -> None:
        """Kill a server of a function, given as `host:process`."""

    def kill_router(self) -> None:
        """Kill the router, and wait for another one."""


class LocalHosting:
    """Functions are processes of this machine."""

    def __init__(self, platform: LocalPlatform) -> None:
        self.platform = platform

    def deploy_arguments(self, source: Path, app: str, ledger: Path) -> tuple[str, ...]:
        port = str(free_port())
        if app == "nginx":
            if not shutil.which("nginx"):
                pytest.skip("nginx isn't installed: apt-get install nginx-light")
            settings = (APPS / app / "nginx.conf").read_text()
            (source / "nginx.conf").write_text(settings.replace("listen 80", f"listen {port}"))
        command = ("--command", f"sh -c '{COMMANDS[app]}'")
        return (str(source), source.name, "--port", port, *command, "-e", f"ORDERS={ledger}")

    def kill_server(self, server: str) -> None:
        os.kill(int(server.partition(":")[2]), signal.SIGKILL)

    def kill_router(self) -> None:
        before = self.platform.controller()["router"]
        os.kill(before, signal.SIGKILL)
        until(
            lambda: self.platform.controller().get("router", before) != before,
            "another router",
            within=60,
        )


class SwarmHosting:
    """Functions are containers of a swarm, and each app has an ordinary image."""

    def __init__(self, platform: Platform) -> None:
        self.platform = platform
        self._docker = docker.from_env(timeout=120)

    def deploy_arguments(self, source: Path, app: str, ledger: Path) -> tuple[str, ...]:
        base = os.environ.get("FUNKER_BASE") or DEFAULT_BASE
        tag = local_image(source.name)  # deploys may run side by side
        self._docker.images.build(path=str(source), tag=tag, buildargs={"BASE": base}, rm=True)
        user = ("--user", "root") if app == "nginx" else ()
        return (
            *("--image", tag, source.name, "--port", PORTS[app], *user),
            *("--mount", f"type=bind,source={ledger.parent},target=/orders"),
            *("--label", "funker.shared-volumes=true"),  # all nodes are on this machine
            *("-e", f"ORDERS=/orders/{ledger.name}"),
        )

    def kill_server(self, server: str) -> None:
        self._docker.containers.get(server.partition(":")[0]).kill()

    def kill_router(self) -> None:
        def running() -> set[str]:
            containers = self._docker.containers.list(filters={"name": "funker_router"})
            return {container.id for container in containers}

        before = running()
        for container in before:
            self._docker.containers.get(container).kill()
        until(lambda: running() - before, "another router", within=60)


def hosting(platform: Platform) -> Hosting:
    return LocalHosting(platform) if isinstance(platform.backend, Local) else SwarmHosting(platform)


def deploy(hosting: Hosting, app: str, name: str, *options: str) -> Website:
    platform = hosting.platform
    source, orders = platform.sources / name, platform.sources / "orders"
    if not source.exists():
        shutil.copytree(APPS / app, source)
        (source / "catalogue.bin").write_bytes(CATALOGUE)
    orders.mkdir(exist_ok=True)
    orders.chmod(0o777)
    host, _, port = platform.url.removeprefix("http://").partition(":")
    site = Website(name, (host, int(port)), orders / f"{name}.orders")
    site.ledger.touch()
    site.ledger.chmod(0o666)
    arguments = hosting.deploy_arguments(source, app, site.ledger)
    platform.funker.ok(
        "deploy", "--reset", *arguments, "--public", "--http-host", site.host, *options
    )
    return site


def lab_registry() -> str:
    """Start the registry of the engine's lab, and return its address."""
    with closing(docker.from_env()) as engine:
        labels = dict(label.split("=", 1) for label in engine.info()["Labels"])
    lab = {**os.environ, "FUNKER_LAB_DIR": labels["funker.lab"]}
    script = Path(__file__).parents[2] / "scripts/lab"
    return subprocess.check_output([script, "registry"], env=lab, text=True).strip()


def until_status(
    platform: Platform, name: str, condition: Callable[[FunctionStatus], bool]
) -> None:
    """Wait until the router's status of a function fulfils the condition."""
    with platform.backend.controller() as controller:
        for status in controller.watch("status"):
            if condition(RouterStatus.from_json(status).functions[name]):
                return
