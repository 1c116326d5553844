"""Starts relays: processes on the functions' network that forward calls from other machines.

The process runs `funker.rpc.relay`, and `RelayClient` uses its stdin and stdout. If the controller
is up, the relay is an `exec` in the anchor, a container that runs on every node. Such a relay
starts in 0.1 s and can reach the router, because the anchor has the client key. Otherwise the relay
runs in its own container and can only reach replicas.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import socket
import struct
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

import docker.errors
from docker.types import LogConfig

from funker.backends.errors import BackendError
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Network, Service
from funker.backends.swarm.relay.client import RelayClient, RelayStream
from funker.backends.swarm.services.availability import require_undrained
from funker.backends.swarm.services.components import anchors, is_anchor_starting, raise_no_anchor
from funker.backends.swarm.services.network import (
    attachable_network_id,
    funker_network_id,
    is_function_network,
)
from funker.backends.swarm.services.references import relay_image
from funker.backends.swarm.services.service_reader import has_key, networks_of, variables_of

#: Marks the containers of relays.
RELAY_LABEL = "funker.relay"

#: How long to retry starting a relay, or to wait for a starting anchor. When the only replica on a
#: node exits, the engine tears down the overlay network there, and rejects other containers until
#: the next replica starts. This happens after most calls through a relay.
_START_TIMEOUT_S = 15.0
#: Delay between attempts to start a relay. The next replica restores the network within 0.5 s.
_RETRY_DELAY_S = 0.2

_COMMAND = ["python3", "-m", "funker.rpc.relay"]
#: The engine's status codes for a container that was removed or has stopped.
_CONTAINER_GONE_STATUSES = (404, 409)


def open_relay(engine: Engine, service: Service | None) -> RelayClient:
    """Open a relay to one function, or to all functions on the `funker` network.

    Raises `NetworkUnusable` if no relay can reach the function, `NodeUnavailable` on a drained
    node, or `ImageMissing` if no image can run a relay.
    """
    return RelayClient(start_on_network(engine, service, _COMMAND, _variables(service)))


def start_on_network(
    engine: Engine, service: Service | None, command: Sequence[str], variables: Mapping[str, str]
) -> RelayStream:
    """Start a process on this node that can reach the function. Raises like `open_relay`."""
    with engine.errors():
        networks: list[Network] = engine.api.networks()
        # Raises for functions that no relay can reach, with or without an anchor.
        network = relay_network(service, networks)
        funker_networks = {net["Id"] for net in networks if is_function_network(net)} & {network}
        stream: RelayStream | None = _open_anchored(
            engine, command, networks=funker_networks, env=variables
        )
        if stream is None:
            require_undrained(engine)
        if stream is None and funker_networks:
            # Functions with a key only accept calls from the router, and only the anchor has the
            # client key for the router. So wait for an anchor that is starting.
            deadline = time.monotonic() + _START_TIMEOUT_S
            while is_anchor_starting(engine) and time.monotonic() < deadline:
                time.sleep(_RETRY_DELAY_S)
            stream = _open_anchored(engine, command, networks=funker_networks, env=variables)
        if stream is None:
            image = relay_image(engine, service)
            stream = RelayContainer(engine, command, image=image, network=network, env=variables)
    return stream


def open_controller(engine: Engine) -> RelayClient:
    """Open a relay to the router. Raises `NoController` if this node has no anchor."""
    engine.require_manager()
    with engine.errors():
        networks = [
            network["Id"] for network in engine.api.networks() if is_function_network(network)
        ]
    stream = _open_anchored(engine, _COMMAND, networks=networks, env={})
    if stream is None:
        raise_no_anchor(engine)
    return RelayClient(stream)


def _variables(service: Service | None) -> dict[str, str]:
    """Return the relay's environment. FUNKER_MAX_BODY is the larger of function and local limit."""
    function_limit = variables_of(service["Spec"]).get("FUNKER_MAX_BODY") if service else None
    limits = [
        int(text)
        for text in (function_limit, os.environ.get("FUNKER_MAX_BODY"))
        if text and text.isdigit()
    ]
    variables = {"FUNKER_MAX_BODY": str(max(limits))} if limits else {}
    if service and not has_key(service["Spec"]):
        variables["FUNKER_ROUTER"] = "direct"  # the anchor has a key, and would use the router
    return variables


def relay_network(service: Service | None, networks: list[Network]) -> str:
    if service is None:
        return funker_network_id(networks)
    return attachable_network_id(
        networks, networks_of(service["Spec"]), function=service["Spec"]["Name"]
    )


def _open_anchored(
    engine: Engine, command: Sequence[str], *, networks: Collection[str], env: Mapping[str, str]
) -> AnchoredRelay | None:
    """Open a relay in the anchor on this engine's node. Returns None if there is no such anchor.

    `networks` are IDs, because an anchor may still be attached to a removed network of the same
    name.
    """
    with engine.errors():
        for container in anchors(engine):
            attachments = (container["NetworkSettings"]["Networks"] or {}).values()
            if not any(attachment.get("NetworkID") in networks for attachment in attachments):
                continue
            try:
                return AnchoredRelay(engine, container["Id"], command, env)
            except docker.errors.APIError as exc:
                if exc.status_code not in _CONTAINER_GONE_STATUSES:
                    raise
    return None


class AttachedStream:
    """A process's stdin, stdout and stderr, over a hijacked connection to the Docker API."""

    def __init__(self, attached: Any) -> None:
        """`attached` is docker-py's result for `attach` or `exec`, whose type varies."""
        self._attached = attached
        self._socket: Any = getattr(attached, "_sock", attached)
        self._socket.settimeout(None)

    def write(self, data: bytes) -> None:
        self._socket.sendall(data)

    def blocks(self) -> Iterator[tuple[int, bytes]]:
        while header := self._read_exactly(8):
            stream, size = struct.unpack(">BxxxL", header)
            if (data := self._read_exactly(size)) is None:
                return
            yield stream, data

    def end_input(self) -> None:
        # TLS doesn't support half-close. With TLS, the process exits after `close` instead.
        with contextlib.suppress(OSError, AttributeError):
            self._socket.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        """Close the connection, which also unblocks a thread that is reading from it."""
        with contextlib.suppress(OSError, AttributeError):
            self._socket.shutdown(socket.SHUT_RDWR)
        # Close the HTTP response first. Its finalizer would fail to flush the closed stream.
        if (response := getattr(self._attached, "_response", None)) is not None:
            response.close()
        self._attached.close()
        self._socket.close()

    def _read_exactly(self, size: int) -> bytes | None:
        chunks = []
        while size:
            data = self._socket.recv(min(size, 1 << 20))
            if not data:
                return None
            chunks.append(data)
            size -= len(data)
        return b"".join(chunks)


class RelayContainer(AttachedStream):
    """A relay in its own container."""

    def __init__(
        self,
        engine: Engine,
        command: Sequence[str],
        *,
        image: str,
        network: str,
        env: Mapping[str, str],
    ) -> None:
        self._engine = engine
        self._command = command
        with engine.errors():
            deadline = time.monotonic() + _START_TIMEOUT_S
            while True:
                try:
                    return self._start(image, network, env)
                except docker.errors.APIError as exc:
                    if not _is_network_missing(exc) or time.monotonic() > deadline:
                        raise
                time.sleep(_RETRY_DELAY_S)

    def _start(self, image: str, network: str, env: Mapping[str, str]) -> None:
        api = self._engine.api
        self.id = _create(self._engine, self._command, image, network, env)
        with contextlib.ExitStack() as undo:
            undo.callback(self.remove)
            # Attach before starting the container, so that no output is lost.
            streams = {"stdin": 1, "stdout": 1, "stderr": 1, "stream": 1}
            super().__init__(api.attach_socket(self.id, params=streams))
            undo.callback(self.close)
            api.start(self.id)
            undo.pop_all()

    def remove(self) -> None:
        with contextlib.suppress(docker.errors.APIError, BackendError):
            self._engine.api.remove_container(self.id, force=True)


def _is_network_missing(exc: docker.errors.APIError) -> bool:
    message = str(exc.explanation)
    return "network" in message and "not found" in message


def _create(
    engine: Engine, command: Sequence[str], image: str, network: str, env: Mapping[str, str]
) -> str:
    api = engine.api
    container = api.create_container(
        image,
        entrypoint=["/usr/bin/tini", "--", *command],
        command=[],
        name=f"funker-relay-{secrets.token_hex(6)}",
        environment=dict(env),
        labels={RELAY_LABEL: "true"},
        stdin_open=True,  # docker-py also sets StdinOnce, so stdin closes with the stream
        host_config=api.create_host_config(
            auto_remove=True,
            network_mode=network,
            dns_opt=["ndots:1"],
            # Bodies go over stdout, and must not be written to the engine's log.
            log_config=LogConfig(type=LogConfig.types.NONE),
            read_only=True,
            tmpfs={"/tmp": "size=16m"},  # noqa: S108 - in the container
            cap_drop=["ALL"],
            security_opt=["no-new-privileges"],
            pids_limit=1024,
        ),
    )
    return str(container["Id"])


class AnchoredRelay(AttachedStream):
    """A relay that runs as an `exec` in the anchor container."""

    def __init__(
        self, engine: Engine, container: str, command: Sequence[str], env: Mapping[str, str]
    ) -> None:
        process = engine.api.exec_create(container, [*command], stdin=True, environment=dict(env))
        super().__init__(engine.api.exec_start(process["Id"], socket=True))

    def remove(self) -> None:
        """Do nothing: the process exits when its stdin closes."""
