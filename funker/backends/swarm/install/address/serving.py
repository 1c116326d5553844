"""Checks that the gateway and Caddy serve requests, which a running task doesn't prove."""

from __future__ import annotations

import inspect

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, Task
from funker.backends.swarm.install.address import homes, task_request
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.certificates import probe
from funker.protocol.defaults import GATEWAY_READINESS_PATH

_CADDY_TIMEOUT_S = 3.0


def responds(service: Service, task: Task) -> bool:
    """Whether a gateway's task is ready, or Caddy's reaches a gateway. For the reconciler."""
    if components.component_of(service) == "gateway":
        return bool(task_request.get(task, 8080, GATEWAY_READINESS_PATH))
    host, port = task_request.host(task), components.https_port_of(service)
    # Caddy's internal CA provides this name's certificate.
    return not probe.problem(host, port, "localhost", timeout_s=_CADDY_TIMEOUT_S)


def https_problem(engine: Engine, name: str) -> str:
    """Return why Caddy doesn't serve the host name, or "". Raises `BackendError`."""
    caddy = components.services_by_component(engine).get("caddy")
    if not (caddy and (tasks := homes.running_tasks(Services(engine).tasks(caddy)))):
        return probe.NO_RESPONSE
    with engine.errors():
        task = tasks.get(engine.api.info()["Swarm"]["NodeID"]) or tasks[min(tasks)]
        anchors = components.anchors(engine) or components.raise_no_anchor(engine)
    arguments = task_request.host(task), str(components.https_port_of(caddy)), name
    command = "python3", "-c", inspect.getsource(probe), *arguments
    return components.run_in(
        engine, anchors[0]["Id"], command, place="the anchor", name="the handshake"
    ).decode()
