"""Checks the engine's host for rootless Docker, SELinux and a virtual machine."""

from __future__ import annotations

import os
import platform
from collections.abc import Iterable, Mapping

from funker.backends.errors import UnsupportedHost
from funker.backends.swarm.engine.objects import EngineInfo, Service
from funker.backends.swarm.services import components
from funker.backends.swarm.services.service_reader import container_of

_SOCKET = "/var/run/docker.sock"
_SOCKET_VARIABLE = "FUNKER_DOCKER_SOCKET"
_CADDY_LEVEL = "label=level:s0:c443,c880"
#: The `security_opt` of components under SELinux, which keeps a container from Docker's socket, and
#: from the Unix sockets of containers with another level.
SELINUX_OPTIONS = {
    "reconciler": "label=disable",
    **dict.fromkeys(components.HTTPS_COMPONENTS, _CADDY_LEVEL),
}


def require_rootful(info: EngineInfo) -> None:
    if _has_security_option(info, "rootless"):
        raise UnsupportedHost(
            "Docker runs in rootless mode, which has no overlay networks",
            hint="Use an engine that runs as root (`docker context use default`, without "
            "DOCKER_HOST), or run without Docker: `funker up --backend local`.",
        )
    if _has_security_option(info, "userns"):
        raise UnsupportedHost(
            "Docker runs with `userns-remap`, so no service can open its socket",
            hint="Remove that option from the daemon.json of the managers, or run without Docker: "
            "`funker up --backend local`.",
        )


def has_selinux(info: EngineInfo, services: Iterable[Service]) -> bool:
    """Whether this engine uses SELinux, or that of an earlier `up` did. Managers may differ."""
    privileges = (container_of(service).get("Privileges") or {} for service in services)
    was_needed = any(entry.get("SELinuxContext") for entry in privileges)
    return was_needed or _has_security_option(info, "selinux")


def socket_path(docker_host: str, info: EngineInfo) -> str:
    """Return the path of the engine's socket on its own host, or else the default path."""
    path = docker_host.removeprefix("unix://")
    if path == docker_host or _is_virtual_machine(docker_host, info):
        return _SOCKET
    return _SOCKET if os.path.realpath(path) == os.path.realpath(_SOCKET) else path


def check(docker_host: str, info: EngineInfo, settings: Mapping[str, str]) -> list[str]:
    """Return how the controller is adapted to the host. Raises `UnsupportedHost`."""
    notes = []
    if _has_security_option(info, "selinux"):
        notes.append(
            "SELinux keeps containers from Docker's socket, so the reconciler runs with "
            "`label=disable`"
        )
    if _is_virtual_machine(docker_host, info):
        path = settings.get(_SOCKET_VARIABLE, _SOCKET)
        cause = f"the engine runs in a virtual machine ({info.get('Name')})"
        if path != _SOCKET and docker_host == f"unix://{path}":
            raise UnsupportedHost(
                f"{cause}, which can't mount this machine's socket {path}",
                hint=f"Give the path in the virtual machine: `{_SOCKET_VARIABLE}={_SOCKET}`.",
            )
        notes.append(
            f"{cause}, so the reconciler uses {path} there; {_SOCKET_VARIABLE} sets another path"
        )
    return notes


def _is_virtual_machine(docker_host: str, info: EngineInfo) -> bool:
    """Whether a local socket leads to an engine with another kernel and file system."""
    return docker_host.startswith("unix://") and (
        info.get("OperatingSystem") == "Docker Desktop"  # under WSL, it has the client's kernel
        or info.get("KernelVersion", platform.release()) != platform.release()
        or any(directory in docker_host for directory in ("/.colima/", "/.lima/"))
    )


def _has_security_option(info: EngineInfo, name: str) -> bool:
    return any(f"name={name}" in option.split(",") for option in info.get("SecurityOptions") or ())
