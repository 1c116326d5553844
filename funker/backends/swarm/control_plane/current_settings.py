"""Recovers the settings of `funker up` from the controller's running services. Pure.

A setting persists until a user changes it, so `funker up` without options upgrades the controller
and changes nothing else. Labels and networks that an operator has added to the gateway with the
Docker CLI, for example for a reverse proxy, persist too.

All settings are variables of compose.yaml. `saved_settings` keeps them after the services are
removed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from funker.backends.controller_settings import CONTROLLER_SETTINGS
from funker.backends.swarm.control_plane.jobs_node import CONSTRAINT, in_database
from funker.backends.swarm.services.components import OWN_REGISTRY, part, published
from funker.backends.swarm.services.service_reader import (
    Service,
    constraints_of,
    container_of,
    replicas_wanted,
    variables_of,
)
from funker.images.controller_image import NAME

#: The label that records the gateway's replica count as set by `up`, to detect manual scaling.
GATEWAYS_LABEL = "funker.gateways"
#: The default placement constraints in compose.yaml, across all releases.
_ANYWHERE = ("node.platform.os==linux", "node.role==manager")


def read_settings(services: Iterable[Service]) -> dict[str, str]:
    """Return the variables that configured the services. An empty value means the default."""
    parts = {part(service): service for service in services}
    found = {
        name: value
        for service in parts.values()
        for name, value in variables_of(service["Spec"]).items()
        if (row := CONTROLLER_SETTINGS.get(name)) and row.only != "local"
    }
    if "gateway" in parts:
        found["FUNKER_HTTP"] = _port(parts["gateway"])
        found["FUNKER_HTTPS"] = "1" if "caddy" in parts else ""
    if "caddy" in parts:
        found["FUNKER_CADDY_IMAGE"] = str(container_of(parts["caddy"])["Image"])
        given = constraints_of(parts["caddy"]["Spec"])[-1]
        found["FUNKER_CADDY_PLACEMENT"] = "" if given in _ANYWHERE else given
    if "router" in parts:
        router = parts["router"]
        found["FUNKER_PUBLISH"] = _port(router)
        found["FUNKER_GATEWAYS"] = variables_of(router["Spec"]).get("FUNKER_ROUTERS", "")
        found["FUNKER_PLACEMENT"] = _placement(router)
    if "jobs" in parts:
        found["FUNKER_JOBS_PLACEMENT"] = _jobs_placement(parts["jobs"])
        number = replicas_wanted(parts["jobs"]["Spec"]) or 1
        found["FUNKER_JOBS_REPLICAS"] = str(number) if number > 1 else ""
    if "reconciler" in parts:
        registry = found.get("FUNKER_REGISTRY", _registry_of(parts["reconciler"]))
        has_own = "registry" in parts and registry == OWN_REGISTRY
        found["FUNKER_REGISTRY"] = "" if has_own else registry
        found["FUNKER_WITH_REGISTRY"] = "1" if has_own else ""
    elif "registry" in parts:  # `funker down` keeps a registry with functions' images
        found |= {"FUNKER_REGISTRY": "", "FUNKER_WITH_REGISTRY": "1"}
    return found


def as_operated(wanted: dict[str, Any], current: Mapping[str, Any]) -> dict[str, Any]:
    """Merge in the labels, networks and replica count that an operator has set on the gateway."""
    template = wanted["TaskTemplate"]
    ours = {network["Target"]: network for network in template["Networks"]}
    # Keep the current order, because reordering networks would restart the gateway.
    networks = {
        network["Target"]: ours.get(network["Target"], network)
        for network in current["TaskTemplate"].get("Networks") or ()
    }
    replicas = ((current.get("Mode") or {}).get("Replicated") or {}).get("Replicas")
    is_scaled = replicas and str(replicas) != (current.get("Labels") or {}).get(GATEWAYS_LABEL, "1")
    return {
        **wanted,
        "Labels": {**(current.get("Labels") or {}), **wanted["Labels"]},
        "TaskTemplate": {**template, "Networks": [*{**networks, **ours}.values()]},
        "Mode": current["Mode"] if is_scaled else wanted["Mode"],
    }


def _port(service: Service) -> str:
    return str(published(service) or "")


def _placement(router: Service) -> str:
    """Return FUNKER_PLACEMENT, ignoring the node constraint that `up` adds for a local image."""
    given = constraints_of(router["Spec"])[0]
    is_ours = given.startswith("node.id==") and "@" not in container_of(router)["Image"]
    return "" if given in _ANYWHERE or is_ours else given


def _jobs_placement(jobs: Service) -> str:
    """Return FUNKER_JOBS_PLACEMENT. Empty if the job service is only tied to its volume's node."""
    constraints = constraints_of(jobs["Spec"])
    if CONSTRAINT not in constraints and not in_database(jobs["Spec"]):
        return ""
    given = next(each for each in constraints if each != CONSTRAINT)
    return "" if given in _ANYWHERE else given


def _registry_of(service: Service) -> str:
    """Derive the registry from the image, for releases that didn't set FUNKER_REGISTRY."""
    name, _, digest = str(container_of(service)["Image"]).partition("@")
    return name.removesuffix(f"/{NAME}") if digest and name.endswith(f"/{NAME}") else ""
