"""Checks that each available node of `--https-nodes` gets the certificates of all the others."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from functools import partial

from funker import certificates
from funker.backends.errors import ControllerFailed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, Task
from funker.backends.swarm.install.address import homes, task_request
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes, hostname
from funker.progress_log import report_progress
from funker.protocol.conditions import Condition

_COPY_TIMEOUT_S = 60.0
_POLL_INTERVAL_S = 1.0


def conditions(engine: Engine, sync: Service) -> list[Condition]:
    if problem := _problem(engine, sync, task_request.get):
        return [Condition("bad", "certificates", problem, f"see {_logs(sync)}", instance="copies")]
    return []


def wait(engine: Engine) -> None:
    """Wait until all copies are complete. Raises `ControllerFailed`."""
    report_progress("waiting for the nodes to copy the certificates")
    sync = components.services_by_component(engine)[components.CADDY_SYNC]
    deadline = time.monotonic() + _COPY_TIMEOUT_S
    while problem := _problem(engine, sync, partial(task_request.get_through_anchor, engine)):
        if time.monotonic() > deadline:
            raise ControllerFailed(problem, hint=f"See `funker nodes` and {_logs(sync)}.")
        time.sleep(_POLL_INTERVAL_S)


def _problem(engine: Engine, sync: Service, get: Callable[[Task, int, str], bytes]) -> str:
    nodes = eligible_nodes(sync["Spec"]["TaskTemplate"], engine.api.nodes())
    tasks = homes.running_tasks(Services(engine).tasks(sync))
    failing = []
    for node in nodes:
        task = tasks.get(node["ID"])
        status = get(task, certificates.PORT, certificates.STATUS_PATH) if task else b""
        copied_from = json.loads(status)["copied_from"] if status else []
        if any(other["ID"] not in copied_from for other in nodes):
            failing.append(hostname(node))
    return f"certificates can't be copied to {', '.join(sorted(failing))}" if failing else ""


def _logs(sync: Service) -> str:
    return f"`docker service logs {sync['Spec']['Name']}`"
