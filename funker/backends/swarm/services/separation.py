"""Keeps restricted web apps off the network `funker`, where functions could bypass the gateway.

A function is on one of `FUNCTION_NETWORKS`. The routers, gateways and anchors are on all of them
from the start, so adding an app restarts none of these. The network is part of the task template,
so an app that becomes private or public gets new replicas. The networks separate production, other
environments and previews, but not the apps within one of these groups.

A key for previews is restricted to one project, so their network serves one project at a time. An
app that gets no network of its own has to listen only on loopback, as on the local backend.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from funker.backends.operations.locks import announce_preview_project
from funker.backends.operations.store import OperationStore
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import NetworkAttachment, ServiceSpec
from funker.backends.swarm.services.network import (
    FUNCTION_NETWORKS,
    NETWORK,
    PREVIEW_NETWORK,
    ensure_network,
    ensure_separate_network,
    network_names,
    separate_network,
)
from funker.backends.swarm.services.service_reader import (
    aliases_by_network,
    has_key,
    networks_of,
    variables_of,
)
from funker.backends.swarm.services.store import SwarmStore
from funker.protocol.defaults import LOOPBACK_ONLY_VARIABLE
from funker.spec import environments
from funker.spec.access import limited_http
from funker.spec.reserved_variables import PORT_VARIABLE

#: The container label with an app's network. Comparisons of tasks with their service ignore the
#: networks, so without it, replicas on the former network would count as up to date.
_NETWORK_LABEL = "funker.network"


def required_network(spec: ServiceSpec) -> str:
    """Return the name of the network that a function's service belongs on. Pure.

    No gateway serves a function without a key, so its callers have to reach it directly.
    """
    labels = spec.get("Labels") or {}
    http = limited_http(labels)
    variables = variables_of(spec)
    is_server = http.port is not None or PORT_VARIABLE in variables
    is_restricted = is_server and http.restricts_clients and has_key(spec)
    is_reachable = not variables.get(LOOPBACK_ONLY_VARIABLE)
    return separate_network(labels) if is_restricted and is_reachable else NETWORK


def exposing_networks(spec: ServiceSpec, names: Mapping[str, str]) -> list[str]:
    """Return the networks of Funker that a restricted app has to leave. Pure.

    `names` has the names of networks by ID.
    """
    required = required_network(spec)
    if required == NETWORK:
        return []
    joined = {names.get(network_id) for network_id in networks_of(spec)}
    return [name for name in FUNCTION_NETWORKS if name in joined and name != required]


def separate(engine: Engine, spec: ServiceSpec, *, removed_networks: Collection[str] = ()) -> None:
    """Move a restricted app to its network in `spec`, with its aliases. Raises `BackendError`."""
    if (required := required_network(spec)) == NETWORK:
        return
    required_id = ensure_separate_network(engine, required, removed_networks=removed_networks)
    container = spec["TaskTemplate"]["ContainerSpec"]
    with engine.errors():
        names = network_names(engine)
        if required == PREVIEW_NETWORK and not _claim_for_project(engine, spec, required_id):
            required = NETWORK
            required_id = ensure_network(engine, subnet=None, removed_networks=removed_networks)
            container["Env"] = sorted([*container["Env"], f"{LOOPBACK_ONLY_VARIABLE}=1"])
    attachments: dict[str, NetworkAttachment] = {}
    for network_id, aliases in aliases_by_network(spec).items():
        target = required_id if names.get(network_id) in FUNCTION_NETWORKS else network_id
        attachment = attachments.setdefault(target, {"Target": target})
        if aliases:
            attachment["Aliases"] = aliases
    spec["TaskTemplate"]["Networks"] = [*attachments.values()]
    container["Labels"] = {**(container.get("Labels") or {}), _NETWORK_LABEL: required}


def _claim_for_project(engine: Engine, spec: ServiceSpec, network_id: str) -> bool:
    """Claim the network of previews until the command ends. Return False if another project has it.

    The service is written much later. So a command announces its project before the deciding
    check, and of two simultaneous commands at least one sees the other.
    """
    project = _project(spec)
    if not _projects_on(engine, network_id) - {project}:
        announce_preview_project(spec["Name"], project)
        if not _projects_on(engine, network_id) - {project}:
            return True
    announce_preview_project(spec["Name"], "")
    return False


def _projects_on(engine: Engine, network_id: str) -> set[str]:
    """Return the projects that have a copy on this network, or are about to."""
    # In this order, because a command writes its service before it removes its record.
    operations = OperationStore(SwarmStore(engine)).read().values()
    copies = engine.api.services(filters={"label": environments.LABEL})
    return {
        *(each.preview_project for each in operations if each.preview_project),
        *(_project(copy["Spec"]) for copy in copies if network_id in networks_of(copy["Spec"])),
    }


def _project(spec: ServiceSpec) -> str:
    label = environments.read(spec.get("Labels") or {})
    return label.project if label else ""
