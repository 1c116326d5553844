"""Recreates Funker's networks with another MTU, for `funker up --mtu`.

Docker can neither change a network, nor remove one that is in use. So each service on the networks
is stopped and detached, and afterwards attached to the new networks and started again.

Invariant: from before the first change until after the last, the saved settings have a record of
the networks and services, from which `finish` completes the change. Every step can be repeated.
For as long as the record exists, a node has `MTU_CHANGE_LABEL`, which makes other commands refuse.
"""

from __future__ import annotations

import contextlib
import copy
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import TypedDict

import docker.errors

from funker.backends.errors import NetworkUnusable, Removed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import (
    Network,
    NetworkAttachment,
    Service,
    ServiceSpec,
    Task,
)
from funker.backends.swarm.install import node_affinity, saved_settings
from funker.backends.swarm.services import components, node_labels, saved_counts
from funker.backends.swarm.services.availability import MTU_CHANGE_LABEL
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import (
    FUNCTION_NETWORKS,
    REGISTRY_NETWORK,
    create_overlay,
    find_network,
    mtu_of,
)
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    container_of,
    desired_replicas,
    networks_of,
)
from funker.backends.swarm.services.tasks import (
    POLL_INTERVAL_S,
    PROGRESS_TIMEOUT_S,
    TERMINAL_STATES,
    is_running,
    is_wanted,
    state_of,
)
from funker.backends.swarm.temporary_service import runs_once
from funker.progress_log import report_progress, report_warning

#: The record's field in the saved settings.
_FIELD = "mtu_change"
#: A constraint that no node meets. It stops a global service, which has no replica count.
_NOWHERE = "node.id==funker-mtu-change"
#: Timeout for the swarm to assign tasks to nodes, or to release a network.
_SWARM_TIMEOUT_S = 30.0


class ServiceRecord(TypedDict):
    """What `stopped` removes from a service's spec, and what keeps it on its nodes."""

    id: str
    name: str
    networks: list[NetworkAttachment]
    #: The constraints to add until the new tasks have their nodes.
    hold: list[str]


class Record(TypedDict):
    mtu: int
    networks: list[Network]
    #: The first one stops before the others: the reconciler, which would start functions again.
    services: list[ServiceRecord]


def plan(engine: Engine, mtu: int) -> Record | None:
    """Return the change that gives the networks this MTU, if any. Raises `NetworkUnusable`."""
    existing = engine.api.networks()
    own = (find_network(existing, name) for name in (*FUNCTION_NETWORKS, REGISTRY_NETWORK))
    networks = [network for network in own if mtu and network and mtu_of(network) != mtu]
    if not networks:
        return None
    ids = {network["Id"] for network in networks}
    services = [s for s in engine.api.services() if not ids.isdisjoint(networks_of(s["Spec"]))]
    services.sort(key=lambda service: components.component_of(service) != "reconciler")
    blockers = [service["Spec"]["Name"] for service in services if runs_once(engine, service)]
    blockers += _standalone_containers(engine, ids)
    if blockers:
        raise NetworkUnusable(
            f"the MTU can't be changed while these use the network: {', '.join(blockers)}",
            hint="Wait until they are gone, or remove them. Nothing was changed.",
        )
    node_ids = [node["ID"] for node in engine.api.nodes()]
    records = [
        record_of(service, Services(engine).tasks(service), node_ids) for service in services
    ]
    return Record(mtu=mtu, networks=networks, services=records)


def describe(record: Record) -> str:
    networks = ", ".join(network["Name"] for network in record["networks"])
    services = ", ".join(sorted(service["name"] for service in record["services"]))
    stopping = f", and stop these services meanwhile: {services}" if services else ""
    return f"recreate {networks} with the MTU {record['mtu']}{stopping}"


def unfinished(engine: Engine) -> Record | None:
    return saved_settings.load(engine).get(_FIELD)


def services_to_stop(engine: Engine, mtu: int) -> list[str]:
    """Return the services that this MTU stops, unless it only completes an interrupted change."""
    record = unfinished(engine)
    if record and record["mtu"] == mtu:
        return []
    record = record or plan(engine, mtu)
    return sorted(service["name"] for service in record["services"]) if record else []


def apply(engine: Engine, record: Record) -> list[str]:
    """Return a line for each network. Raises `NetworkUnusable`, after restarting the services."""
    local_node = engine.api.info()["Swarm"]["NodeID"]
    node_labels.update(engine, local_node, lambda labels: {**labels, MTU_CHANGE_LABEL: "true"})
    saved_settings.save(engine, {_FIELD: record})
    return finish(engine)


def finish(engine: Engine) -> list[str]:
    """Complete the change that is recorded, if any. Returns and raises like `apply`."""
    if (record := unfinished(engine)) is None:
        _remove_label(engine)  # an interruption may have left only that
        return []
    try:
        new_ids, problem = _replace_networks(engine, record)
        _start(engine, record, new_ids)
    except BaseException:
        report_warning(
            "the change of the MTU is incomplete, and services are stopped: run `funker up`"
        )
        raise
    settings = saved_settings.load(engine).get("settings", {})
    if not problem:  # now, because the rest of `up` may fail, or run without the option
        settings["FUNKER_MTU"] = str(record["mtu"])
    saved_settings.save(engine, {_FIELD: None, "settings": settings})
    _remove_label(engine)
    if problem:
        raise NetworkUnusable(
            problem, hint="The services run as before. Remove that, and try again."
        )
    return [
        f"recreated the network {network['Name']} with the MTU {record['mtu']}"
        for network in record["networks"]
    ]


def record_of(service: Service, tasks: Sequence[Task], node_ids: Sequence[str]) -> ServiceRecord:
    """Pure. A service stays on its nodes if it has data there, or clients know its address."""
    spec = service["Spec"]
    ports = (spec.get("EndpointSpec") or {}).get("Ports") or ()
    is_tied = (
        components.component_of(service) in node_affinity.COMPONENTS
        or container_of(service).get("Mounts")
        or any(port.get("PublishMode") == "host" for port in ports)
    )
    current = [task["NodeID"] for task in tasks if is_running(task)]
    affinity = [f"node.id!={id}" for id in node_ids if id not in current]
    stays = is_tied and desired_replicas(spec) is not None and current
    return ServiceRecord(
        id=service["ID"],
        name=spec["Name"],
        networks=spec["TaskTemplate"].get("Networks") or spec.get("Networks") or [],
        hold=[text for text in affinity if stays and text not in constraints_of(spec)],
    )


def stopped(spec: ServiceSpec, network_ids: Collection[str]) -> ServiceSpec:
    """Return the spec without tasks and without these networks. Pure."""
    spec = _with_constraints(spec, add=[] if "Replicated" in spec["Mode"] else [_NOWHERE])
    if desired_replicas(spec):  # one without replicas may be stopped for another reason
        spec = saved_counts.stopped_spec(spec, reason="mtu")
    attached = spec.pop("Networks", None) or []  # where API versions before 1.25 have them
    attached = spec["TaskTemplate"].get("Networks") or attached
    spec["TaskTemplate"]["Networks"] = [net for net in attached if net["Target"] not in network_ids]
    return spec


def started(spec: ServiceSpec, record: ServiceRecord, new_ids: Mapping[str, str]) -> ServiceSpec:
    """Undo `stopped`, with the networks' new IDs by their old ones, and add the affinity. Pure."""
    spec = _with_constraints(spec, add=record["hold"], remove=[_NOWHERE])
    if saved_counts.reason_of(spec) == "mtu":
        spec = saved_counts.resumed_spec(spec)
    spec["TaskTemplate"]["Networks"] = [
        {**network, "Target": new_ids.get(network["Target"], network["Target"])}
        for network in record["networks"]
    ]
    return spec


def _with_constraints(
    spec: ServiceSpec, *, add: Sequence[str] = (), remove: Collection[str] = ()
) -> ServiceSpec:
    spec = copy.deepcopy(spec)
    before = (spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or []
    after = [text for text in before if text not in (*add, *remove)] + [*add]
    if after != before:
        spec["TaskTemplate"].setdefault("Placement", {})["Constraints"] = after
    return spec


def _remove_label(engine: Engine) -> None:
    for node in engine.api.nodes():
        if MTU_CHANGE_LABEL in (node["Spec"].get("Labels") or {}):
            node_labels.update(
                engine,
                node["ID"],
                lambda labels: {key: labels[key] for key in labels if key != MTU_CHANGE_LABEL},
            )


def _standalone_containers(engine: Engine, network_ids: Collection[str]) -> list[str]:
    """Describe the containers of `docker run` on these networks, on all nodes."""
    names = {node["ID"]: hostname(node) for node in engine.api.nodes()}
    return [
        f"a container on {names.get(task.get('NodeID'), 'a node')}"
        for task in engine.api.tasks(filters={"runtime": "attachment", "desired-state": "running"})
        if state_of(task) not in TERMINAL_STATES
        and any(net["Target"] in network_ids for net in task["Spec"].get("Networks") or ())
    ]


def _replace_networks(engine: Engine, record: Record) -> tuple[dict[str, str], str]:
    """Return the networks' new IDs by their old ones, and why one has to stay, if it does."""
    listed = {network["Id"] for network in engine.api.networks()}
    old_ids = listed & {network["Id"] for network in record["networks"]}
    if old_ids:
        report_progress("stopping the services on the networks")
        for services in (record["services"][:1], record["services"][1:]):
            for service in services:
                _change(engine, service, partial(stopped, network_ids=old_ids))
            _wait_for_tasks(engine, services, _has_ended, PROGRESS_TIMEOUT_S)
    new_ids: dict[str, str] = {}
    for network in record["networks"]:
        report_progress(f"recreating the network {network['Name']}")
        if problem := _remove(engine, network):
            return new_ids, problem
        replacement = find_network(engine.api.networks(), network["Name"])
        new_ids[network["Id"]] = (
            replacement["Id"] if replacement else create_overlay(engine, network, record["mtu"])
        )
    return new_ids, ""


def _remove(engine: Engine, network: Network) -> str:
    """Remove a network, and wait until the engine no longer lists it. Returns why it can't."""
    deadline = time.monotonic() + _SWARM_TIMEOUT_S
    while any(listed["Id"] == network["Id"] for listed in engine.api.networks()):
        try:
            engine.api.remove_network(network["Id"])
        except docker.errors.APIError as error:
            if time.monotonic() > deadline:
                if isinstance(error, docker.errors.NotFound):
                    raise
                return f"the network {network['Name']} can't be recreated: {error.explanation}"
        time.sleep(POLL_INTERVAL_S)
    return ""


def _start(engine: Engine, record: Record, new_ids: Mapping[str, str]) -> None:
    report_progress("starting the services again")
    for service in reversed(record["services"]):
        _change(engine, service, partial(started, record=service, new_ids=new_ids))
    constrained = [service for service in record["services"] if service["hold"]]
    _wait_for_tasks(engine, constrained, _is_placed, _SWARM_TIMEOUT_S)
    for service in constrained:  # restarts no task, because each is on a node that still fits
        _change(engine, service, partial(_with_constraints, remove=service["hold"]))


def _change(
    engine: Engine, service: ServiceRecord, change: Callable[[ServiceSpec], ServiceSpec]
) -> None:
    with contextlib.suppress(Removed):
        Services(engine).change_spec(_reference(service), change)


def _reference(service: ServiceRecord) -> Service:
    return {"ID": service["id"], "Spec": {"Name": service["name"]}}


def _has_ended(_: Service, tasks: Sequence[Task]) -> bool:
    return all(state_of(task) in TERMINAL_STATES for task in tasks)


def _is_placed(service: Service, tasks: Sequence[Task]) -> bool:
    placed = [task for task in tasks if is_wanted(task) and task.get("NodeID")]
    return len(placed) >= (desired_replicas(service["Spec"]) or 0)


def _wait_for_tasks(
    engine: Engine,
    services: Sequence[ServiceRecord],
    is_done: Callable[[Service, Sequence[Task]], bool],
    timeout_s: float,
) -> None:
    """Wait until `is_done` holds for each service's tasks, or the timeout expires."""
    deadline = time.monotonic() + timeout_s
    for record in services:
        with contextlib.suppress(Removed):
            service = Services(engine).existing(record["name"])
            while time.monotonic() < deadline:
                if is_done(service, Services(engine).tasks(service)):
                    break
                time.sleep(POLL_INTERVAL_S)
