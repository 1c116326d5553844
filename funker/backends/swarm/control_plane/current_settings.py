"""Recovers the settings of `funker up` from the controller's running services. Pure.

A setting persists until a user changes it, so `funker up` without options upgrades the controller
and changes nothing else. Labels and networks that an operator has added to the gateway with the
Docker CLI, for example for a reverse proxy, persist too.

All settings are variables of compose.yaml. `saved_settings` keeps them after the services are
removed.
"""

from __future__ import annotations

from collections.abc import Iterable

from funker.backends.controller_settings import CONTROLLER_SETTINGS
from funker.backends.swarm.adopted.leaving import HAND_BACK_LABEL
from funker.backends.swarm.control_plane import proxy_networks
from funker.backends.swarm.control_plane.address import gateway_return, homes
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.services.components import (
    BUILTIN_REGISTRY,
    component_of,
    keeps_jobs_in_database,
    published_port,
)
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    container_of,
    desired_replicas,
    labels_of,
    variables_of,
)
from funker.backends.swarm.volumes.record import COMPONENT_CONSTRAINTS

#: The label that records the gateway's replica count as set by `up`, to detect manual scaling.
#: The router has it while its variable is out of date.
GATEWAYS_LABEL = "funker.gateways"
#: The default placement constraints in compose.yaml, across all releases.
_DEFAULT_CONSTRAINTS = ("node.platform.os==linux", "node.role==manager")


def read_settings(services: Iterable[Service]) -> dict[str, str]:
    """Return the variables that configured the services. An empty value means the default."""
    by_component = {component_of(service): service for service in services}
    settings = {
        name: value
        for service in by_component.values()
        for name, value in variables_of(service["Spec"]).items()
        if (row := CONTROLLER_SETTINGS.get(name)) and row.only != "local"
    }
    if "gateway" in by_component:
        settings["FUNKER_HTTP"] = _port(by_component["gateway"])
        settings["FUNKER_HTTPS"] = "1" if "caddy" in by_component else ""
    if "caddy" in by_component:
        settings["FUNKER_CADDY_IMAGE"] = str(container_of(by_component["caddy"])["Image"])
        settings.setdefault("FUNKER_HTTPS_NODES", "")
        constraints = constraints_of(by_component["caddy"]["Spec"])
        constraint = [text for text in constraints if text != homes.HTTPS_NODE.constraint][-1]
        settings["FUNKER_CADDY_PLACEMENT"] = (
            "" if constraint in _DEFAULT_CONSTRAINTS else constraint
        )
    if "router" in by_component:
        router = by_component["router"]
        settings["FUNKER_PUBLISH"] = _port(router)
        started_with = variables_of(router["Spec"]).get("FUNKER_ROUTERS", "")
        settings["FUNKER_GATEWAYS"] = labels_of(router).get(GATEWAYS_LABEL, started_with)
        settings["FUNKER_PLACEMENT"] = _placement(router)
    if "jobs" in by_component:
        settings["FUNKER_JOBS_PLACEMENT"] = _jobs_placement(by_component["jobs"])
        replicas = desired_replicas(by_component["jobs"]["Spec"]) or 1
        settings["FUNKER_JOBS_REPLICAS"] = str(replicas) if replicas > 1 else ""
    if (registry := settings.get("FUNKER_REGISTRY")) is not None:
        is_builtin = "registry" in by_component and registry == BUILTIN_REGISTRY
        settings["FUNKER_REGISTRY"] = "" if is_builtin else registry
        settings["FUNKER_WITH_REGISTRY"] = "1" if is_builtin else ""
    elif "registry" in by_component:  # `funker down` keeps a registry that has function images
        settings |= {"FUNKER_REGISTRY": "", "FUNKER_WITH_REGISTRY": "1"}
    return settings


def operator_changes(gateway: ServiceSpec) -> ServiceSpec:
    """Return the fields of the gateway's spec that `with_operator_changes` reads."""
    gateway = gateway_return.usual_spec(gateway)
    return {
        "Labels": gateway.get("Labels") or {},
        "TaskTemplate": {"Networks": gateway["TaskTemplate"].get("Networks") or []},
        "Mode": gateway["Mode"],
    }


def with_operator_changes(desired_spec: ServiceSpec, current: ServiceSpec) -> ServiceSpec:
    """Merge in the labels, networks and replica count that an operator has set on the gateway."""
    current = gateway_return.usual_spec(current)
    template = desired_spec["TaskTemplate"]
    desired_networks = {network["Target"]: network for network in template["Networks"]}
    left = set(proxy_networks.ids_in(current)) - desired_networks.keys()
    # Keep the current order, because reordering networks would restart the gateway.
    networks = {
        network["Target"]: network
        for network in current["TaskTemplate"].get("Networks") or ()
        if network["Target"] not in left
    }
    for target, network in desired_networks.items():
        networks[target] = {**networks.get(target, {}), **network}
    labels = {
        name: value
        for name, value in (current.get("Labels") or {}).items()
        if name not in (proxy_networks.LABEL, HAND_BACK_LABEL)
    }
    replicas = ((current.get("Mode") or {}).get("Replicated") or {}).get("Replicas")
    is_scaled = replicas and str(replicas) != (current.get("Labels") or {}).get(GATEWAYS_LABEL, "1")
    return {
        **desired_spec,
        "Labels": {**labels, **desired_spec["Labels"]},
        "TaskTemplate": {**template, "Networks": [*networks.values()]},
        "Mode": current["Mode"] if is_scaled else desired_spec["Mode"],
    }


def _port(service: Service) -> str:
    return str(published_port(service) or "")


def _placement(router: Service) -> str:
    """Return FUNKER_PLACEMENT, ignoring the node constraint that `up` adds for a local image."""
    constraint = constraints_of(router["Spec"])[0]
    is_automatic = constraint.startswith("node.id==") and "@" not in container_of(router)["Image"]
    return "" if constraint in _DEFAULT_CONSTRAINTS or is_automatic else constraint


def _jobs_placement(jobs: Service) -> str:
    """Return FUNKER_JOBS_PLACEMENT. Empty if the job service is only tied to its volume's node."""
    constraints, at_home = constraints_of(jobs["Spec"]), COMPONENT_CONSTRAINTS["jobs"]
    if at_home not in constraints and not keeps_jobs_in_database(jobs["Spec"]):
        return ""
    placement = next(constraint for constraint in constraints if constraint != at_home)
    return "" if placement in _DEFAULT_CONSTRAINTS else placement
