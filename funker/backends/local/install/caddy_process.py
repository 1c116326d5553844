"""Supervises Caddy, the reverse proxy that terminates TLS in front of the gateway."""

from __future__ import annotations

import logging
import os
import socket
import time
from collections.abc import Mapping
from typing import Any

from funker.backends.local.install.controller_process import ServingProcess
from funker.backends.local.paths import CADDY
from funker.backends.local.process import kill_group
from funker.backends.local.state import StateDirectory

log = logging.getLogger(__name__)

#: Delay before retrying a port that is in use.
RETRY_DELAY_S = 1.0
#: The variables with Caddy's ports, and their defaults.
PORTS = {"FUNKER_HTTPS_PORT": "443", "FUNKER_REDIRECT_PORT": "80"}


class CaddyProcess(ServingProcess):
    """Caddy, which runs only while the gateway has an address."""

    def __init__(
        self, state: StateDirectory, environment: Mapping[str, str], query_address: str
    ) -> None:
        """`query_address` is where the gateway serves Caddy's on-demand TLS queries."""
        data_directory = str(state.root / "caddy")
        variables = {
            "FUNKER_CADDY_KEY_FILE": str(state.caddy_key),
            "FUNKER_CADDY_QUESTIONS": query_address,
            "XDG_CONFIG_HOME": data_directory,
            "XDG_DATA_HOME": data_directory,
        }
        super().__init__(
            state, CADDY, ["funker.backends.local.caddy"], {**PORTS, **environment, **variables}
        )
        #: Why Caddy can't listen. Empty if there is no known problem.
        self.listen_error = ""

    @property
    def port(self) -> int:
        return int(self._environment["FUNKER_HTTPS_PORT"])

    def serve(self, gateway: str) -> None:
        """Proxy to the gateway at HOST:PORT, or stop Caddy if `gateway` is empty."""
        if gateway == self._environment.get("FUNKER_GATEWAY", ""):
            return
        self.drain()
        self._environment = {**self._environment, "FUNKER_GATEWAY": gateway}
        self.next_start_at = 0.0 if gateway else float("inf")

    def start(self) -> None:
        """Start Caddy, or schedule a retry if a port is unavailable."""
        if problem := self._port_error():
            if problem != self.listen_error:
                log.error("caddy: %s", problem)
            self.listen_error = problem
            self.next_start_at = time.monotonic() + RETRY_DELAY_S
            return
        self.listen_error = ""
        super().start()

    def _port_error(self) -> str:
        for name in PORTS:
            port = int(self._environment[name])
            try:
                socket.create_server(("", port)).close()
            except OSError as error:
                return f"the port {port}: {os.strerror(error.errno or 0)}"
        return ""

    def poll_exit(self) -> str:
        pid = self.pid
        exit_message = super().poll_exit()
        if exit_message and pid:
            kill_group(pid)  # kills Caddy itself, in case only its wrapper was killed
        return exit_message

    def status(self) -> dict[str, Any]:
        return {"port": self.port, "refused": self.listen_error, "running": self.pid is not None}
