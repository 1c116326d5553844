"""Sends a GET request to a task on the network `funker`. A failed request returns b""."""

from __future__ import annotations

from funker.backends.errors import BackendError
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Task
from funker.backends.swarm.services import components
from funker.backends.swarm.services.network import NETWORK
from funker.backends.swarm.services.tasks import addresses_of
from funker.util import direct_http

_PROGRAM = """
import sys
from funker.util.direct_http import request
sys.stdout.buffer.write(request(*sys.argv[1:]))
"""


def get(task: Task, port: int, path: str) -> bytes:
    """For the reconciler, which is on the network."""
    try:
        return direct_http.request(_address(task, port), path)
    except OSError:
        return b""


def get_through_anchor(engine: Engine, task: Task, port: int, path: str) -> bytes:
    """For commands."""
    try:
        return components.run_in_anchor(
            engine, "python3", "-c", _PROGRAM, _address(task, port), path
        )
    except BackendError:
        return b""


def host(task: Task) -> str:
    return next(iter(addresses_of(task, [NETWORK])), "")


def _address(task: Task, port: int) -> str:
    return f"{host(task)}:{port}"
