"""The built-in image registry, for swarms that have none (compose.registry.yaml).

Every node reaches it at the same loopback address, which Docker trusts without a certificate.
"""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Mapping, Sequence

import docker.errors

from funker import packaged
from funker.backends.errors import ControllerFailed
from funker.backends.swarm.control_plane import compose, readiness, rolling_update
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.images import reference_for_nodes
from funker.backends.swarm.services import components, log_rotation
from funker.backends.swarm.services.network import (
    STACK,
    ensure_network,
    retry_without_removed_networks,
)
from funker.backends.swarm.services.service_reader import constraints_of, container_of, stack_of
from funker.backends.swarm.services.tasks import POLL_INTERVAL_S
from funker.images.languages.language_versions import DEFAULT_BASE
from funker.progress_log import report_progress

#: The registry's own overlay network.
NETWORK = "funker-registry"
#: The registry, and the proxy (`registry-door`) that forwards to it on each node.
COMPONENTS = ("registry", "registry-door")

_DEFAULT_IMAGE = "registry:3"
#: Timeout for a started registry to respond.
_READY_TIMEOUT_S = 30.0


def up(engine: Engine, settings: Mapping[str, str], before: Sequence[Service]) -> list[str]:
    """Deploy the registry, and wait until this node's engine can push to it.

    `settings` are those of `funker up`, and `before` are the controller's current services. Returns
    a line for each change.
    """
    current = next(
        (service for service in before if components.component_of(service) == "registry"), None
    )
    images = {
        "FUNKER_REGISTRY_IMAGE": os.environ.get("FUNKER_REGISTRY_IMAGE") or _image(current),
        "FUNKER_BASE": settings.get("FUNKER_BASE") or DEFAULT_BASE,
    }
    variables = {name: reference_for_nodes(engine, image, before) for name, image in images.items()}
    variables["FUNKER_REGISTRY_PLACEMENT"] = _placement(engine, current)
    variables["FUNKER_REGISTRY_SUBNET"] = os.environ.get("FUNKER_REGISTRY_SUBNET", "")
    stack = compose.load([packaged.text("compose.registry.yaml")], variables)
    if not log_rotation.is_needed(engine, settings, variables["FUNKER_BASE"]):
        stack = compose.without_logging(stack)
    rolling_update.prepare(engine, compose.specs_by_component(stack, STACK), before)

    def attempt(removed_networks: Collection[str]) -> list[str]:
        network = ensure_network(
            engine, subnet=compose.subnet(stack), removed_networks=removed_networks, name=NETWORK
        )
        resource_ids = compose.ResourceIds(networks={"registry": network}, secrets={})
        return update.apply(compose.service_specs(stack, STACK, resource_ids), {})

    with rolling_update.RollingUpdate(engine) as update, engine.errors():
        lines = retry_without_removed_networks(attempt)
        services = components.services_by_component(engine)
        for component in COMPONENTS:
            readiness.wait_until_started(engine, services[component])
        _wait_until_ready(engine)
    return lines


def dependent_services(services: Sequence[Service]) -> list[str]:
    """Return the names of non-controller services whose image is in the built-in registry."""
    return [
        service["Spec"]["Name"]
        for service in services
        if str(container_of(service)["Image"]).startswith(f"{components.BUILTIN_REGISTRY}/")
        and not components.component_of(service)
        and stack_of(service) != STACK  # the temporary services of the controller
    ]


def _image(current: Service | None) -> str:
    """Return the registry's current image, or the default if there is none or it is local."""
    image = str(container_of(current)["Image"]) if current else ""
    return image if "@" in image else _DEFAULT_IMAGE


def _placement(engine: Engine, current: Service | None) -> str:
    """Return the placement constraint that keeps the registry on the node with its data."""
    if constraint := os.environ.get("FUNKER_REGISTRY_PLACEMENT"):
        return constraint
    if current is not None:
        return constraints_of(current["Spec"])[0]
    return f"node.id=={engine.api.info()['Swarm']['NodeID']}"


def _wait_until_ready(engine: Engine) -> None:
    report_progress("waiting for the registry to respond")
    deadline = time.monotonic() + _READY_TIMEOUT_S
    while True:
        try:
            engine.api.inspect_distribution(f"{components.BUILTIN_REGISTRY}/none:none")
        except docker.errors.APIError as error:
            problem = str(error.explanation)
        if "unknown" in problem:  # the registry has responded that there is no such image
            return
        if time.monotonic() > deadline:
            raise ControllerFailed(
                f"the registry doesn't respond at {components.BUILTIN_REGISTRY}: {problem}",
                hint="See `docker service logs funker_registry` and `… funker_registry-door`.",
            )
        time.sleep(POLL_INTERVAL_S)
