"""Finds engines on this machine that aren't the lab's, and never changes them."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from private_engine import api
from private_engine.errors import LabError

#: The label of every lab's engine. The value is the lab's directory.
LABEL = "funker.lab"
DEFAULT_ENGINE = "unix:///var/run/docker.sock"
#: Timeout of docker's client. An engine over ssh takes a few.
CLIENT_TIMEOUT_S = 20
SWARM_STATE_FORMAT = "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}"


def foreign_engine() -> str | None:
    """Return the address of a running engine that no lab started, or None.

    Looks where docker's client would look.
    """
    for address in _addresses():
        if _swarm(address) is not None and not is_lab(address):
            return address
    return None


def swarm() -> str | None:
    """Return the address of an engine that manages a swarm, or None.

    Looks where docker's client would look. Raises LabError if DOCKER_HOST names an engine that
    doesn't respond or doesn't manage a swarm, because the user didn't ask for another engine.
    """
    for address in _addresses():
        state = _swarm(address)
        if state == ("active", True):
            return address
        if _named() and not _in_a_lab(address):
            problem = "doesn't respond" if state is None else "doesn't manage a swarm"
            raise LabError(
                f"DOCKER_HOST is {address}, and the engine there {problem}",
                hint="unset DOCKER_HOST, or run `docker swarm init` there",
            )
    return None


def is_lab(address: str) -> bool:
    """Whether a lab's engine is running at this address."""
    if not address.startswith("unix://") or not api.responds(_path(address)):
        return False
    labels = api.get(_path(address), "/info").get("Labels") or []
    return any(label.startswith(f"{LABEL}=") for label in labels)


def _named() -> str:
    return os.environ.get("DOCKER_HOST", "")


def _addresses() -> list[str]:
    if _named():
        return [_named()]
    context = _client("context", "inspect", "--format", "{{.Endpoints.docker.Host}}")
    return list(dict.fromkeys([context or DEFAULT_ENGINE, DEFAULT_ENGINE]))


def _swarm(address: str) -> tuple[str, bool] | None:
    """Return the engine's swarm state and whether it is a manager, or None without a response."""
    if address.startswith("unix://"):
        socket = _path(address)
        if not api.responds(socket):
            return None
        swarm = api.get(socket, "/info")["Swarm"]
        return str(swarm["LocalNodeState"]), bool(swarm["ControlAvailable"])
    state, _, manages = _client(
        "--host", address, "info", "--format", SWARM_STATE_FORMAT
    ).partition(" ")
    return (state, manages == "true") if state else None


def _in_a_lab(address: str) -> bool:
    """Whether the address is that of a lab's engine, even if the lab is down."""
    directory = os.environ.get("FUNKER_LAB_DIR", "")
    return bool(directory) and address.startswith(f"unix://{directory}/")


def _path(address: str) -> Path:
    return Path(address.removeprefix("unix://"))


def _client(*arguments: str) -> str:
    """Return the output of docker's own client, which knows contexts, ssh and TLS, or "" on
    failure.
    """
    if not shutil.which("docker"):
        return ""
    try:
        done = subprocess.run(
            ["docker", *arguments],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=CLIENT_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return ""
    return done.stdout.strip() if done.returncode == 0 else ""
