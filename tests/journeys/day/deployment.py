"""The backend of the soak test: a dedicated controller, with a URL."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path

import docker

from funker.backends.swarm.engine.client import connect
from funker.protocol.errors import FunkerError
from tests import engine_guard
from tests.cluster import new_lab
from tests.command_line import FUNKER, Funker
from tests.faults.harness import Harness
from tests.faults.local_harness import LocalHarness
from tests.faults.swarm_harness import SwarmHarness, share_management
from tests.journeys.conftest import Platform
from tests.notification_servers import Webhook, address_for_containers, webhook
from tests.ports import free_port
from tests.swarm import adopted_stacks

#: Seconds for which a client looks for a gateway.
GATEWAY_TIMEOUT_S = 60.0
#: The schedule and the retention of backups, on the local backend.
BACKUP_INTERVAL_S = 30
BACKUPS_KEPT = 3


class Deployment(Platform):
    """The tools of all users, and a key that may call every function."""

    def __init__(self, harness: Harness, environ: dict[str, str], webhook: Webhook) -> None:
        #: Receives the controller's notifications.
        self.webhook = webhook
        self.harness, self.backend = harness, harness.backend
        self.environ = {**environ, "FUNKER_BACKEND": harness.backend.name, "FUNKER_LOG": "json"}
        self.funker = Funker(self.environ)
        self.sources = harness.directory / "sources"
        self.sources.mkdir()
        self.backups = harness.directory / "backups"
        self.backup_key = harness.directory / "backup.key"
        #: Removes what users have created without Funker.
        self.cleanups = contextlib.ExitStack()
        is_local = isinstance(harness, LocalHarness)
        backend_options = self._prepare_backups() if is_local else self._prepare_proxy_network()
        # The access log shows whether a request without a response has reached a gateway.
        options = ("--http", str(free_port()), "--access-log", "--notify", webhook.url)
        self.funker.ok("up", *options, *backend_options)
        self._address = ("127.0.0.1", 0)
        #: Options of `funker deploy` for functions that write into the ledger.
        self.ledger_options: tuple[str, ...] = ("-e", f"LEDGER={harness.ledger_path}")
        for mount in harness.settings.get("mounts", ()):
            words = ",".join(f"{name}={value}" for name, value in mount.items())
            self.ledger_options += ("--mount", words, "--label", "funker.shared-volumes=true")
        self.funker("keys", "rm", "users")  # of an earlier run on the same swarm
        created = self.funker.ok("keys", "create", "users", "--call", "*,funker.jobs")
        self.token = next(word for word in created.stderr.split() if word.startswith("funker_"))

    def _prepare_backups(self) -> tuple[str, ...]:
        """Create the key and the directory, and return the options for `funker up`."""
        self.backups.mkdir()
        self.funker.ok("backup", "--new-key", self.backup_key)
        return (
            *("--backup", str(self.backups)),
            *("--backup-schedule", f"@every {BACKUP_INTERVAL_S}s"),
            *("--backup-keep", str(BACKUPS_KEPT)),
        )

    def _prepare_proxy_network(self) -> tuple[str, ...]:
        """Create the network, and return the options for `funker up`.

        A user can't do this, because joining a network restarts the gateway.
        """
        with contextlib.closing(adopted_stacks.Swarm(self.environ)) as swarm:
            swarm.prepare(adopted_stacks.PROXY_NETWORK)
        return "--proxy-network", adopted_stacks.PROXY_NETWORK

    @property
    def url(self) -> str:  # type: ignore[override]
        host, port = self.address
        return f"http://{host}:{port}"

    @property
    def address(self) -> tuple[str, int]:
        """Return the address of a gateway that listens, like a load balancer."""
        deadline = time.monotonic() + GATEWAY_TIMEOUT_S
        while True:
            with contextlib.suppress(OSError):
                socket.create_connection(self._address, 1).close()
                return self._address
            if time.monotonic() > deadline:
                raise ConnectionRefusedError(f"no gateway listens for {GATEWAY_TIMEOUT_S:g} s")
            time.sleep(0.2)  # nothing tells when a gateway listens again
            with contextlib.suppress(FunkerError):  # the agent is down, or the swarm has no leader
                host, _, port = self.backend.gateway().rpartition(":")
                self._address = host, int(port or 0)

    def post(self, path: str, body: object, *, token: str, timeout: float) -> tuple[int, str]:
        """Send JSON to a gateway, and return the response's status and text."""
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
        with contextlib.closing(HTTPConnection(*self.address, timeout=timeout)) as connection:
            connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def clear(self) -> None:
        """Remove all stacks and functions."""
        self.cleanups.close()
        if left := self.funker("ls", "-q").stdout.split():
            self.funker("rm", "-y", *left)

    def start(self, *words: str | Path) -> subprocess.Popen[str]:
        """Start a command in a process of its own, with its whole output on stdout."""
        return subprocess.Popen(
            [FUNKER, *words],
            env=self.environ,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def save_logs(self, directory: Path) -> None:
        """Copy the logs of the controller, the functions and the engines."""
        if isinstance(self.harness, LocalHarness):
            shutil.copytree(self.harness.state.logs, directory, dirs_exist_ok=True)
            return
        directory.mkdir(exist_ok=True)
        for host in os.environ["FUNKER_LAB_NODES"].split():
            node = Path(host.removeprefix("unix://")).parent
            shutil.copy(node / "dockerd.log", directory / f"dockerd-{node.name}.log")
        with contextlib.closing(docker.from_env()) as engine:
            (directory / "tasks.json").write_text(json.dumps(engine.api.tasks()))
        # From each engine, so that a lost node's missing tasks can't block the rest.
        for host in os.environ["FUNKER_LAB_NODES"].split():
            with contextlib.closing(docker.DockerClient(base_url=host)) as engine:
                for container in engine.api.containers(all=True):
                    name = f"{container['Names'][0].lstrip('/')}.log"
                    with contextlib.suppress(docker.errors.APIError):  # it has just been removed
                        log = engine.api.logs(container["Id"], timestamps=True)
                        (directory / name).write_bytes(log)


@contextlib.contextmanager
def start_deployment(backend: str, nodes: int) -> Iterator[Deployment]:
    """Start a controller, and remove everything at the end.

    Starts a swarm, too, unless `scripts/lab env` has named one.
    """
    with contextlib.ExitStack() as stack:
        if backend == "swarm":
            if "FUNKER_LAB_NODES" not in os.environ:
                cluster = stack.enter_context(new_lab(nodes=nodes, registry=True))
                os.environ.update(cluster.env)
            if reason := engine_guard.confine(os.environ):
                raise SystemExit(f"day: no swarm to run on: {reason}")
            os.environ["FUNKER_LOG"] = "json"  # for the first `up`, or the second restarts all
            if len(os.environ["FUNKER_LAB_NODES"].split()) >= 3:
                share_management()
            harness: Harness = SwarmHarness(connect())
            environ = {**os.environ}
            with contextlib.closing(docker.from_env()) as engine:
                host = address_for_containers(engine)
        else:
            engine_guard.confine(os.environ)
            harness = LocalHarness()
            environ = harness.environ
            host = "127.0.0.1"
        stack.callback(_close, harness)
        deployment = Deployment(harness, environ, stack.enter_context(webhook(host)))
        try:
            yield deployment
        finally:
            deployment.clear()


def _close(harness: Harness) -> None:
    """Remove the functions and the controller, without the log that tests print."""
    with open(os.devnull, "w") as nothing, contextlib.redirect_stdout(nothing):
        harness.close()
