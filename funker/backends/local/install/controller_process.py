"""Supervises the controller's processes: the same services from compose.yaml as on a swarm."""

from __future__ import annotations

import fcntl
import os
import socket
import time
from collections.abc import Mapping
from multiprocessing.context import ForkProcess
from typing import Any

from ruamel.yaml import YAML

from funker import packaged
from funker.backends.controller_settings import CONTROLLER_SETTINGS
from funker.backends.local.forked_module import GRACE_PERIOD_S, start
from funker.backends.local.paths import GATEWAY
from funker.backends.local.process import ProcessFiles
from funker.backends.local.restart_policy import INITIAL_BACKOFF_S, MAX_BACKOFF_S
from funker.backends.local.state import StateDirectory
from funker.spec.parse.values import parse_address

#: A process that ran at least this long is restarted without backoff. Callers wait only 3 s for a
#: router.
MIN_STABLE_UPTIME_S = 1.0


def controller_processes(
    state: StateDirectory, environ: Mapping[str, str]
) -> list[ControllerProcess]:
    """Return the processes in the order of compose.yaml, without starting them.

    Per-node services (`mode: global`) are skipped, because only swarms need them.
    """
    rows = [row for row in CONTROLLER_SETTINGS.values() if row.only != "swarm"]
    shared_names = {row.variable for row in rows if row.process is None}
    job_service_names = {row.variable for row in rows if row.process == "jobs"}
    # Variables for the user's own calls, such as FUNKER_ROUTER, must not reach these processes.
    inherited = {
        name: value
        for name, value in environ.items()
        if not name.startswith("FUNKER_") or name in shared_names
    }
    environment = {
        **inherited,
        "FUNKER_BACKEND": "local",
        "FUNKER_STATE_DIR": str(state.root),
        "FUNKER_CONTROL": state.control_endpoint,
        "FUNKER_ROUTER": state.router_endpoint,
        "FUNKER_ROUTER_KEY_FILE": str(state.router_key),
        "FUNKER_KEY_FILE": str(state.client_key),
        "FUNKER_HANDOUTS": str(state.dispatch_log),
        "FUNKER_REMOTE_DEPLOY": environ.get("FUNKER_REMOTE_DEPLOY", ""),
    }
    overrides = {
        "router": {"FUNKER_LISTEN": state.router_endpoint},
        GATEWAY: {"FUNKER_KEY_FILE": str(state.gateway_key)},
        "jobs": {"FUNKER_STORE": str(state.jobs), "FUNKER_STORE_MARKER": str(state.store_marker)}
        | {name: environ[name] for name in job_service_names if environ.get(name)},
    }
    process_classes = {GATEWAY: GatewayProcess}
    services = YAML(typ="safe").load(packaged.text("compose.yaml"))["services"]
    return [
        process_classes.get(name, ControllerProcess)(
            state, name, service["entrypoint"], environment | overrides.get(name, {})
        )
        for name, service in services.items()
        if service["deploy"].get("mode") != "global"
    ]


class ControllerProcess:
    """One controller process. `command` is `python3 -m MODULE`."""

    #: Seconds from SIGTERM to SIGKILL.
    grace = GRACE_PERIOD_S

    def __init__(
        self, state: StateDirectory, name: str, command: list[str], environment: Mapping[str, str]
    ) -> None:
        self.name = name
        self.starts = 0
        #: Time of the next start on the monotonic clock, or infinity.
        self.next_start_at = 0.0
        self._module = command[-1]
        self._environment = environment
        #: Descriptors that the process inherits.
        self._inherited_fds: tuple[int, ...] = ()
        self._state = state
        self._files = ProcessFiles(state, name)
        self._process: ForkProcess | None = None
        self._started_at = 0.0
        self._backoff_s = 0.0

    @property
    def pid(self) -> int | None:
        return self._process.pid if self._process else None

    def start(self) -> None:
        lock = os.open(self._files.lock, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            self._process = start(
                self._module,
                environment=self._environment,
                descriptors=(lock, *self._inherited_fds),
            )
        finally:
            os.close(lock)
        self._files.store_pids(self._process.pid or 0, 0, self.grace)
        self._started_at = time.monotonic()
        self.starts += 1
        self.next_start_at = float("inf")

    def poll_exit(self) -> str:
        """If the process has exited, schedule a restart and return a log message; else `""`."""
        if self._process is None or (status := self._process.exitcode) is None:
            return ""
        uptime_s = time.monotonic() - self._started_at
        self._backoff_s = (
            0.0
            if uptime_s >= MIN_STABLE_UPTIME_S
            else min(max(self._backoff_s * 2, INITIAL_BACKOFF_S), MAX_BACKOFF_S)
        )
        # The first restart is immediate.
        self.next_start_at = time.monotonic() + (self._backoff_s if self.starts > 1 else 0.0)
        self._clean_up()
        return f"{self.name} exited with status {status}"

    def stop(self) -> None:
        self.next_start_at = float("inf")
        if self._process is None:
            return
        self._process.terminate()
        self._process.join(self.grace)
        if self._process.exitcode is None:
            self._process.kill()
            self._process.join()
        self._clean_up()

    def _clean_up(self) -> None:
        assert self._process is not None
        self._process.close()
        self._process = None
        self._files.clear()


class ServingProcess(ControllerProcess):
    """A process that drains its in-flight requests while its successor is already running.

    Each instance of the process therefore has its own lock file.
    """

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.next_start_at = float("inf")
        # Replaced processes that are still draining.
        self._draining: list[tuple[ForkProcess, ProcessFiles]] = []

    def start(self) -> None:
        self._files = ProcessFiles(self._state, f"{self.name}-{os.getpid()}-{self.starts}")
        super().start()

    def poll_exit(self) -> str:
        for process, files in list(self._draining):
            if process.exitcode is not None:
                self._draining.remove((process, files))
                process.close()
                files.clear()
        return super().poll_exit()

    def stop(self) -> None:
        super().stop()
        for process, _ in self._draining:
            process.join(self.grace)
        self.poll_exit()

    def drain(self) -> None:
        """Start a graceful shutdown: the process exits after its last request.

        Doesn't wait, because the requests may need replicas that this agent has yet to start.
        """
        if self._process is not None:
            self._process.terminate()
            self._draining.append((self._process, self._files))
            self._process = None
        self.next_start_at = float("inf")


class GatewayProcess(ServingProcess):
    """The gateway, which runs only while it has an address.

    The agent opens the listening socket (socket activation), so a port in use is an immediate
    error, and connections queue while the process restarts.
    """

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        #: HOST:PORT, or empty without an address.
        self.address = ""
        #: Why the last `listen` failed.
        self.listen_error = ""
        self._socket: socket.socket | None = None
        self._caddy_query_socket: socket.socket | None = None

    def open_caddy_query_socket(self) -> str:
        """Open the socket for Caddy's on-demand TLS queries to the gateway. Return its address."""
        listener = self._caddy_query_socket = socket.create_server(("127.0.0.1", 0))
        variables = {
            "FUNKER_CADDY_KEY_FILE": str(self._state.caddy_key),
            "FUNKER_CADDY_QUESTIONS": f"fd:{listener.fileno()}",
        }
        self._environment = {**self._environment, **variables}
        return f"127.0.0.1:{listener.getsockname()[1]}"

    def listen(self, address: str) -> None:
        """Move the gateway to another address, or stop it if `address` is empty.

        If the new address is in use, the gateway keeps the old one, and `listen_error` is set.
        """
        self.listen_error = ""
        if address == self.address:
            return
        previous_address = self.address
        if address.rpartition(":")[2] == previous_address.rpartition(":")[2]:
            # 0.0.0.0 and 127.0.0.1 conflict on the same port.
            self.stop()
            self._close()
        try:
            listener = _open(address) if address else None
        except OSError as error:
            self.listen_error = os.strerror(error.errno) if error.errno else str(error)
            if self.address == previous_address:
                return
            address = previous_address
            listener = _open(previous_address)
        self.drain()
        self._close()
        if listener is not None:
            self.address = address
            self._socket = listener
            sockets = filter(None, (listener, self._caddy_query_socket))
            self._inherited_fds = tuple(sock.fileno() for sock in sockets)
            self._environment = {**self._environment, "FUNKER_HTTP": f"fd:{listener.fileno()}"}
            self.next_start_at = 0.0

    def _close(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self.address = ""
        self._socket = None


def _open(address: str) -> socket.socket:
    host, port = parse_address(address, field="http")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, port), family=family)
