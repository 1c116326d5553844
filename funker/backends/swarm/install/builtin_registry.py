"""The built-in image registry, for swarms that have none (compose.registry.yaml).

Every node reaches it at the same loopback address, which Docker trusts without a certificate.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence

import docker.errors

from funker import packaged
from funker.backends.controller_config import ControllerConfig
from funker.backends.errors import ControllerFailed, ImageMissing, NoNodeFits
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.install import component_homes, compose, readiness, rolling_update
from funker.backends.swarm.install.stack_images import ImageProvider
from funker.backends.swarm.services import components
from funker.backends.swarm.services.network import (
    REGISTRY_NETWORK,
    STACK,
    ensure_network,
    retry_without_removed_networks,
)
from funker.backends.swarm.services.placement import require_available
from funker.backends.swarm.services.service_reader import container_of, stack_of
from funker.backends.swarm.services.tasks import POLL_INTERVAL_S
from funker.images.languages.language_versions import DEFAULT_BASE
from funker.progress_log import report_progress

#: The registry, and the proxy (`registry-door`) that forwards to it on each node.
COMPONENTS = ("registry", "registry-door")

_IMAGE = "FUNKER_REGISTRY_IMAGE"
#: Timeout for a started registry to respond.
_READY_TIMEOUT_S = 30.0


def desired_stack(images: ImageProvider) -> compose.File:
    """Return the interpolated stack file."""
    config = images.config
    current = next(
        (service for service in images.services if components.component_of(service) == "registry"),
        None,
    )
    text = packaged.text("compose.registry.yaml")
    base = config.settings.get("FUNKER_BASE") or DEFAULT_BASE
    variables = {
        _IMAGE: images.reference(_image(config, current) or compose.default_of(text, _IMAGE)),
        # Every node runs the proxy, and one that has lost an image can't pull it by its ID.
        "FUNKER_BASE": images.reference(base, prefer_pullable=True),
    }
    stack = compose.load([text], {**config.settings, **variables})
    if images.rotates_logs(variables["FUNKER_BASE"]):
        return stack
    return compose.without_logging(stack)


def up(engine: Engine, images: ImageProvider) -> list[str]:
    """Deploy the registry, and wait until this node can push to it. Returns a line per change."""
    try:
        return _deploy(engine, images)
    except ImageMissing as error:
        error.add_hint(f"{_IMAGE} chooses the registry's image, and `--base` that of its proxy.")
        raise


def _deploy(engine: Engine, images: ImageProvider) -> list[str]:
    stack = desired_stack(images)
    specs = compose.specs_by_component(stack, STACK)
    with engine.errors():
        _give_home(engine, specs["registry"])
    rolling_update.prepare(engine, specs, images.services)

    def attempt(removed_networks: Collection[str]) -> list[str]:
        network = ensure_network(
            engine,
            subnet=compose.subnet(stack),
            removed_networks=removed_networks,
            name=REGISTRY_NETWORK,
            mtu=images.config.mtu,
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


def _image(config: ControllerConfig, current: Service | None) -> str:
    """Return the image, or an empty string for the default.

    A running registry keeps its image until the setting changes, so an upgrade never replaces it.
    """
    setting = config.settings.get(_IMAGE, "")
    is_changed = _IMAGE in config.given or setting != config.previous.get(_IMAGE, "")
    return container_of(current)["Image"] if current and not is_changed else setting


def _give_home(engine: Engine, registry: ServiceSpec) -> None:
    """Raises `NoNodeFits` unless the registry can run with its volume now."""
    if not (homes := component_homes.fill(engine, registry)):
        hint = "See `docker node ls`, and the constraint in FUNKER_REGISTRY_PLACEMENT."
        raise NoNodeFits("no node can keep the registry", hint=hint)
    require_available(component_homes.require_usable(engine, registry, homes[0]))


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
