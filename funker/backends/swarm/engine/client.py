"""The client for a Docker engine. `Engine.errors` translates Docker's errors to `BackendError`."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import docker
import docker.errors

from funker.backends.errors import BackendError, EngineUnavailable, NotAManager, NotASwarm
from funker.backends.swarm.engine.connection_pool import share_connections
from funker.backends.swarm.engine.docker_context import DEFAULT, Endpoint, endpoint
from funker.backends.swarm.engine.objects import EngineInfo
from funker.backends.swarm.engine.ssh import Tunnel
from funker.backends.swarm.engine.tls import EngineTLS

#: Read timeout of API requests. Pulls and builds stream their progress, so they stay within it.
API_TIMEOUT_S = 60


def connect(context: str | None = None) -> Engine:
    """Return a client for the engine that the user has selected. Connects on first use."""
    return Engine(endpoint(context))


class Engine:
    """A Docker engine. Each thread gets its own docker-py client."""

    def __init__(self, engine_endpoint: Endpoint) -> None:
        #: The engine's display name.
        self.host = engine_endpoint.host or "the local Docker engine"
        self._endpoint = engine_endpoint
        self._tunnel: Tunnel | None = None
        self._version: str | None = None
        self._thread_local = threading.local()
        self._lock = threading.Lock()
        self._clients: dict[threading.Thread, docker.DockerClient] = {}
        if engine_endpoint.host and engine_endpoint.host.startswith("ssh://"):
            self._tunnel = Tunnel(engine_endpoint.host)

    @property
    def client(self) -> docker.DockerClient:
        client: docker.DockerClient | None = getattr(self._thread_local, "client", None)
        if client is None:
            with self.errors():
                client = self._create_client()
            with self._lock:
                for thread in [thread for thread in self._clients if not thread.is_alive()]:
                    self._clients.pop(thread).close()
                self._clients[threading.current_thread()] = client
            self._thread_local.client = client
        return client

    @property
    def api(self) -> Any:
        """Untyped, because Docker's type stubs are incomplete."""
        return self.client.api

    def cli_environment(self, environ: Mapping[str, str]) -> dict[str, str]:
        """Return `environ`, changed so that the Docker CLI uses this engine."""
        context = self._endpoint.context
        host = self._endpoint.host if context == DEFAULT else None
        if self._tunnel is not None:
            context, host = DEFAULT, self._tunnel.address
        unset = {"DOCKER_HOST"}
        if context != DEFAULT or self._tunnel or not self._endpoint.tls:
            unset |= {"DOCKER_TLS", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH"}
        elif not self._endpoint.tls.verify:  # for the CLI, DOCKER_CERT_PATH alone isn't enough
            environ = {**environ, "DOCKER_TLS": "1"}
        inherited = {name: value for name, value in environ.items() if name not in unset}
        return inherited | {"DOCKER_CONTEXT": context} | ({"DOCKER_HOST": host} if host else {})

    def require_manager(self) -> EngineInfo:
        """Return the engine's `info`. Raises `NotASwarm` or `NotAManager`."""
        with self.errors():
            info: EngineInfo = self.api.info()
        swarm = info.get("Swarm") or {}
        match swarm.get("LocalNodeState"):
            case "active" if swarm.get("ControlAvailable"):
                return info
            case "active":
                managers = [peer.get("Addr", "") for peer in swarm.get("RemoteManagers") or []]
                raise _not_a_manager(self.host, managers)
            case "locked":
                raise NotAManager(f"the swarm of {self.host} is locked", hint=_UNLOCK_HINT)
            case "pending" | "error" as state:
                raise NotAManager(
                    f"{self.host} hasn't joined its swarm ({state}): {swarm.get('Error') or ''}",
                    hint="See `docker info`; `docker swarm leave` and join again.",
                )
            case _:
                raise _not_a_swarm(self.host)

    @contextmanager
    def errors(self) -> Iterator[None]:
        """Translate docker-py's errors in the block into `BackendError`."""
        try:
            yield
        except docker.errors.APIError as exc:
            raise self._translate_api_error(exc) from exc
        except (docker.errors.DockerException, OSError) as exc:  # also all errors of `requests`
            raise self._translate_connection_error(exc) from exc

    def close(self) -> None:
        """Close the clients of all threads. Idempotent."""
        with self._lock:
            for client in self._clients.values():
                client.close()
            self._clients.clear()
        self._thread_local = threading.local()
        if self._tunnel is not None:
            self._tunnel.close()

    def _create_client(self) -> docker.DockerClient:
        base_url = self._tunnel.address if self._tunnel else self._endpoint.host
        client = docker.DockerClient(
            base_url=base_url,
            version=self._version or "auto",
            timeout=API_TIMEOUT_S,
            tls=EngineTLS(self._endpoint.tls) if self._endpoint.tls else False,
        )
        self._version = client.api.api_version
        if client.api.base_url.startswith("http+docker:"):  # a local socket needs no proxy
            client.api.trust_env = False  # the proxy lookup costs 1 ms per request
            share_connections(client.api)
        return client

    def _translate_api_error(self, exc: docker.errors.APIError) -> BackendError:
        message = str(exc.explanation or exc).strip()
        if "not a swarm manager" in message:
            return _not_a_manager(self.host, []) if "Worker" in message else _not_a_swarm(self.host)
        if "needs to be unlocked" in message:
            return NotAManager(f"the swarm of {self.host} is locked", hint=_UNLOCK_HINT)
        if "does not have a leader" in message or "no leader" in message:
            return NotAManager(
                "the swarm has no leader: too few of its managers are up",
                hint="Bring managers back (`docker node ls` on one), or see Docker's guide on "
                "losing the quorum.",
            )
        return BackendError(f"{self.host}: {message}")

    def _translate_connection_error(self, exc: Exception) -> EngineUnavailable:
        message = _root_cause_message(exc)
        hint = _NO_ENGINE_HINT
        if self._tunnel is not None:
            message = self._tunnel.last_error() or message
            hint = f"Try `docker -H {self.host} info`; {_SSH_HINT}"
        elif "Permission denied" in message:
            hint = "Join the group `docker` (then log in again), or use sudo."
        elif "certificate" in message.lower():
            hint = "Check the certificates in DOCKER_CERT_PATH, or those of the docker context."
        elif "timed out" in message.lower():
            hint = "The engine is reachable but doesn't respond; see its log."
        return EngineUnavailable(f"can't reach {self.host}: {message}", hint=hint)


_NO_ENGINE_HINT = (
    "Start Docker, or select an engine with --context or DOCKER_HOST. To run without Docker: "
    "`funker up --backend local`."
)
_SSH_HINT = "the host needs the docker command, and ssh must log in without a password."
_UNLOCK_HINT = "Run `docker swarm unlock` on that node."


def _not_a_swarm(host: str) -> NotASwarm:
    return NotASwarm(
        f"{host} isn't part of a swarm", hint="Run `docker swarm init`, once, on that node."
    )


def _not_a_manager(host: str, managers: list[str]) -> NotAManager:
    manager_list = f" (the managers are {', '.join(managers)})" if managers else ""
    return NotAManager(
        f"{host} is a worker of its swarm, not a manager",
        hint=f"Use --context or DOCKER_HOST with a manager{manager_list}.",
    )


def _root_cause_message(exc: BaseException) -> str:
    """Return the message of the root cause. Each wrapping exception only repeats and extends it."""
    innermost = exc
    while (cause := innermost.__cause__ or innermost.__context__) is not None:
        innermost = cause
    return str(innermost) or type(innermost).__name__
