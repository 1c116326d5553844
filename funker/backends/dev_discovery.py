"""Lets other commands find the temporary controller of a running `funker dev`.

That controller stands in for a missing one. It is never used in place of a controller or a swarm
that the user has selected, or has.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from funker.backends.local import paths, temporary_state_directories

#: The file in a temporary state directory that offers its controller to other commands.
_FILE = "offer.json"
_FORMAT = 1


class TemporaryDev(NamedTuple):
    #: The state directory of its controller.
    root: str
    #: The working directory of the command.
    directory: str


def offer(root: str, environ: Mapping[str, str]) -> None:
    """Offer a temporary controller to the commands whose state directory is that of `environ`."""
    fields = {"format": _FORMAT, "instead_of": paths.root(environ), "directory": str(Path.cwd())}
    Path(root, _FILE).write_text(json.dumps(fields))


def is_selected(environ: Mapping[str, str]) -> bool:
    """Whether the state directory of `environ` is that of a `funker dev`."""
    return os.path.exists(Path(paths.root(environ), _FILE))  # noqa: PTH110  # never raises


def running(environ: Mapping[str, str]) -> list[TemporaryDev]:
    """Return the offered controllers. Those started in or above this directory hide the others."""
    found = []
    for root in temporary_state_directories():
        with contextlib.suppress(OSError, ValueError):  # not offered, or it has just ended
            fields = json.loads(Path(root, _FILE).read_text())
            if fields["format"] == _FORMAT and fields["instead_of"] == paths.root(environ):
                found.append(TemporaryDev(root, fields["directory"]))
    if len(found) > 1:
        for directory in map(str, (Path.cwd(), *Path.cwd().parents)):
            if nearest := [dev for dev in found if dev.directory == directory]:
                return nearest
    return found


def has_stopped_controller(environ: Mapping[str, str]) -> bool:
    """Whether the user's state directory has functions, which `funker up` would start again."""
    return any(Path(paths.root(environ), "functions").glob("*"))


def may_have_swarm(environ: Mapping[str, str]) -> bool:
    """Whether the user has selected an engine, or this machine's engine may be part of a swarm."""
    from funker.backends.errors import BackendError, NotASwarm
    from funker.backends.swarm.engine.client import Engine
    from funker.backends.swarm.engine.docker_context import endpoint

    if environ.get("DOCKER_HOST") or environ.get("DOCKER_CONTEXT"):
        return True
    try:
        # Docker Desktop and Colima make a context with a local socket the current one.
        current = endpoint(None, environ)
        address = current.host or "unix:///var/run/docker.sock"
        if not address.startswith("unix://"):
            return True
        with socket.socket(socket.AF_UNIX) as sock:
            sock.connect(address.removeprefix("unix://"))
        with contextlib.closing(Engine(current)) as engine:
            engine.require_manager()
    except FileNotFoundError, ConnectionRefusedError, NotASwarm:
        return False
    except OSError, BackendError:  # such as a missing permission, or a locked swarm
        return True
    return True
