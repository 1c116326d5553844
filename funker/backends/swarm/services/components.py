"""Finds the services of the controller's components, regardless of their stack's name."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NoReturn

from funker.adoption.labels import asks_for_adoption
from funker.backends.errors import BackendError, NoController
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import EndpointSpec, Node, Service, ServiceSpec
from funker.backends.swarm.services.availability import require_undrained
from funker.backends.swarm.services.service_reader import (
    container_of,
    is_function,
    labels_of,
    variables_of,
)
from funker.backends.swarm.services.tasks import serving_nodes

#: The container label whose value is the name of a controller component, such as `router`.
COMPONENT_LABEL = "funker.control"
#: The reconciler's service label with the controller's release.
RELEASE_LABEL = "funker.release"
#: Marks the services that keep volumes in use. The value is the node's ID.
GUARD_LABEL = "funker.volume-holder"
#: The address of the built-in registry (compose.registry.yaml), the same on every node.
BUILTIN_REGISTRY = "127.0.0.1:5000"
CADDY_SYNC = "caddy-sync"
#: Caddy, and the components that `--https-nodes` adds, in the order of an update.
HTTPS_COMPONENTS = (CADDY_SYNC, "caddy-issuer", "caddy")


def services(engine: Engine) -> list[Service]:
    with engine.errors():
        existing: list[Service] = engine.api.services()
    return sorted(filter(component_of, existing), key=lambda service: str(service["Spec"]["Name"]))


def services_by_component(engine: Engine) -> dict[str, Service]:
    """Return the controller's services by component name."""
    return {component_of(service): service for service in services(engine)}


def component_of(service: Service) -> str:
    """Return the service's component name, such as `router`. Empty for any other service."""
    labels: Mapping[str, str] = container_of(service).get("Labels") or {}
    return labels.get(COMPONENT_LABEL, "")


def keeps_jobs_in_database(jobs: ServiceSpec) -> bool:
    """Whether the job service uses PostgreSQL, and not its volume."""
    return bool(variables_of(jobs).keys() & {"FUNKER_STORE", "FUNKER_STORE_FILE"})


def is_adoptable(service: Service) -> bool:
    """Whether the service is neither a function nor a part of the controller."""
    return not (is_function(service) or component_of(service) or GUARD_LABEL in labels_of(service))


def is_adopted_service(service: Service) -> bool:
    """Whether `FunctionReader.adopted` lists the service."""
    if not is_adoptable(service):
        return False
    return asks_for_adoption(labels_of(service), container_of(service).get("Labels") or {})


def registry(engine: Engine) -> str:
    """Return the controller's registry. Without a controller, the built-in one if it is running."""
    by_component = services_by_component(engine)
    if "reconciler" not in by_component:
        return BUILTIN_REGISTRY if "registry" in by_component else ""
    return variables_of(by_component["reconciler"]["Spec"]).get("FUNKER_REGISTRY", "")


def release(engine: Engine) -> str | None:
    """See `ControllerManager.controller_release`."""
    reconciler = services_by_component(engine).get("reconciler")
    return None if reconciler is None else labels_of(reconciler).get(RELEASE_LABEL, "")


def ports(service: Service) -> list[int]:
    """Return the published ports."""
    endpoint: EndpointSpec = service["Spec"].get("EndpointSpec") or {}
    return [int(port["PublishedPort"]) for port in endpoint.get("Ports") or []]


def published_port(service: Service) -> int:
    return next(iter(ports(service)), 0)


def https_port(engine: Engine) -> int:
    """Return Caddy's HTTPS port, or 0 if Caddy isn't deployed."""
    caddy = services_by_component(engine).get("caddy")
    return https_port_of(caddy) if caddy else 0


def https_port_of(caddy: Service) -> int:
    return int(variables_of(caddy["Spec"])["FUNKER_HTTPS_PORT"])


def variable(engine: Engine, component: str, name: str) -> str:
    """Return an environment variable of a controller component, or an empty string."""
    service = services_by_component(engine).get(component)
    return variables_of(service["Spec"]).get(name, "") if service else ""


def address(engine: Engine, name: str) -> str:
    """Return a component's published `host:port`, or an empty string if it has none.

    A component that is restarting or moving to another node has an address, too.
    """
    return next(iter(addresses(engine, name)), "")


def addresses(engine: Engine, name: str) -> list[str]:
    """Return `address`, followed by those of the component's other running replicas."""
    service = services_by_component(engine).get(name)
    if service is None or not (port := published_port(service)):
        return []
    with engine.errors():
        nodes = {node["ID"]: node for node in engine.api.nodes()}
        node_ids = serving_nodes(engine.api.tasks(filters={"service": service["ID"]}), nodes)
        return [node_address(engine, nodes[node_id], port) for node_id in node_ids]


def node_address(engine: Engine, node: Node, port: int) -> str:
    host = str(node["Status"].get("Addr") or "")
    if host in ("", "0.0.0.0", "127.0.0.1"):  # noqa: S104 - the node reports no usable address
        host = str(engine.api.info()["Swarm"]["NodeAddr"])
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def anchors(engine: Engine) -> list[dict[str, Any]]:
    return containers(engine, "anchor")


def containers(engine: Engine, component: str) -> list[dict[str, Any]]:
    """Return this node's running containers of a component, newest first."""
    filters = {"label": f"{COMPONENT_LABEL}={component}", "status": "running"}
    running: list[dict[str, Any]] = engine.api.containers(filters=filters)
    return sorted(running, key=lambda container: -int(container["Created"]))


def is_anchor_starting(engine: Engine) -> bool:
    """Whether this node's anchor is about to start."""
    service = services_by_component(engine).get("anchor")
    if service is None or anchors(engine):
        return False
    with engine.errors():
        tasks = engine.api.tasks(filters={"service": service["ID"], "desired-state": "running"})
        node = engine.api.info()["Swarm"]["NodeID"]
    # A new service has no tasks yet.
    return not tasks or any(task.get("NodeID") == node for task in tasks)


def raise_no_anchor(engine: Engine) -> NoReturn:
    """Raise `NoController`. If this node is drained, the error says so."""
    require_undrained(engine)
    raise NoController(
        f"no controller is up: {engine.host} has no anchor", hint="`funker up` brings it up."
    )


def run_in_anchor(engine: Engine, *command: str) -> bytes:
    """Run a command in this node's anchor, and return its stdout. Raises `NoController`."""
    with engine.errors():
        if not (running := anchors(engine)):
            raise_no_anchor(engine)
    return run_in(engine, running[0]["Id"], command, place="the anchor")


def run_in(
    engine: Engine, container_id: str, command: Sequence[str], *, place: str, name: str = ""
) -> bytes:
    """Run a command in a container of this node, and return its stdout.

    `place` is for errors, and so is the `name` of a command that is too long to quote.
    """
    with engine.errors():
        process = engine.api.exec_create(container_id, list(command))
        stdout, stderr = engine.api.exec_start(process["Id"], demux=True)
        code = engine.api.exec_inspect(process["Id"])["ExitCode"]
    if code != 0:
        error = (stderr or b"").decode(errors="replace").strip()
        raise BackendError(f"{name or ' '.join(command)} failed in {place}: {error}")
    return bytes(stdout or b"")
