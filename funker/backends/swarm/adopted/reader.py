"""Reads adopted services from the Docker API's objects. Pure."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from funker.adoption.finding import Finding
from funker.adoption.labels import STICKY, without_adoption
from funker.adoption.service import DataMount, ServiceDescription
from funker.adoption.settings import Adoption
from funker.backends.models import AdoptedService, AdoptedTask, DeployedFunction
from funker.backends.swarm.adopted.versions import is_current, read_version, template_hash
from funker.backends.swarm.engine.objects import (
    ContainerSpec,
    Network,
    Node,
    Service,
    ServiceSpec,
    Task,
)
from funker.backends.swarm.services import placement
from funker.backends.swarm.services.components import component_of, is_adoptable, is_adopted_service
from funker.backends.swarm.services.network import NETWORK
from funker.backends.swarm.services.ownership import Ownership, follow
from funker.backends.swarm.services.service_reader import (
    container_of,
    desired_replicas,
    image_of,
    is_locked,
    is_update_paused,
    is_updating,
    labels_of,
    network_aliases,
    networks_of,
    stack_of,
    unix_time,
    variables_of,
)
from funker.backends.swarm.services.tasks import (
    TERMINAL_STATES,
    addresses_of,
    crash_loop_reason,
    is_wanted,
    missing_replicas_reason,
    state_of,
)
from funker.backends.swarm.volumes.rule import AdoptedPlacement, Homes
from funker.protocol.conditions import causes
from funker.spec.function import FunctionSettings
from funker.spec.labels import PORT_LABEL
from funker.spec.policies.call_policy import CallPolicy

_PAUSED_UPDATE = Finding(
    "its update is paused, and scaling would resume it",
    "Deploy a working version, or run `docker service rollback`",
)


@dataclass(frozen=True, slots=True)
class SwarmLayout:
    """The nodes and networks of a swarm, to which its services refer."""

    nodes: Sequence[Node]
    #: By ID.
    networks: Mapping[str, Network]
    homes: Homes = field(default_factory=Homes)
    #: As they are stored, by service ID. Each concerns only its own service.
    ownerships: Mapping[str, Ownership] = field(default_factory=dict, compare=False)

    def ownership(self, service: Service) -> Ownership:
        if (stored := self.ownerships.get(service.get("ID", ""))) or is_adopted_service(service):
            return follow(stored, service)
        return Ownership(replicas=desired_replicas(service["Spec"]))

    def network_names(self, service: Service) -> tuple[str, ...]:
        """Return the names of the service's networks, with `funker` last."""
        names = (
            str(self.networks[id]["Name"])
            for id in networks_of(service["Spec"])
            if id in self.networks and self.networks[id].get("Driver") == "overlay"
        )
        return tuple(sorted(names, key=lambda name: (name == NETWORK, name)))

    def gateway_networks(self, services: Iterable[Service]) -> set[str]:
        gateways = (service for service in services if component_of(service) == "gateway")
        return {name for gateway in gateways for name in self.network_names(gateway)}

    def subnets(self, names: Sequence[str]) -> tuple[str, ...]:
        return tuple(
            str(config["Subnet"])
            for network in self.networks.values()
            if network["Name"] in names and network.get("Driver") == "overlay"
            for config in (network.get("IPAM") or {}).get("Config") or []
            if config.get("Subnet")
        )

    def hostname(self, node_id: str) -> str:
        return next((placement.hostname(node) for node in self.nodes if node["ID"] == node_id), "")


def describe(service: Service, layout: SwarmLayout) -> ServiceDescription:
    """Describe any service. One that can't be adopted loses the label `funker.enable`."""
    spec = service["Spec"]
    container = container_of(service)
    ports = (spec.get("EndpointSpec") or {}).get("Ports") or []
    ownership = layout.ownership(service)
    has_count = is_adoptable(service) and desired_replicas(spec) is not None
    description = ServiceDescription(
        name=spec["Name"],
        stack=stack_of(service),
        image=image_of(service),
        labels=labels_of(service),
        container_labels=container.get("Labels") or {},
        environment=variables_of(spec),
        arguments=(*(container.get("Command") or ()), *(container.get("Args") or ())),
        is_replicated=desired_replicas(spec) is not None,
        replicas=ownership.replicas if has_count and ownership.replicas is not None else 1,
        is_stopped=ownership.is_stopped,
        cpu_limit=_cpu_limit(spec),
        mounts=tuple(_data_mounts(container)),
        files=tuple(_file_targets(container)),
        published_ports=tuple(int(port.get("TargetPort") or 0) for port in ports),
        has_virtual_ip=(spec.get("EndpointSpec") or {}).get("Mode") != "dnsrr",
        networks=layout.network_names(service),
        aliases=tuple(sorted(network_aliases(spec))),
        node_count=len(placement.matching_nodes(spec["TaskTemplate"], layout.nodes)),
    )
    if is_adoptable(service):
        return description
    return replace(description, labels=without_adoption(description.labels), container_labels={})


def _cpu_limit(spec: ServiceSpec) -> float | None:
    limits = (spec["TaskTemplate"].get("Resources") or {}).get("Limits") or {}
    return limits.get("NanoCPUs", 0) / 1e9 or None


def _file_targets(container: ContainerSpec) -> Iterator[str]:
    for config in container.get("Configs") or []:
        yield (config.get("File") or {}).get("Name", "")
    for secret in container.get("Secrets") or []:
        yield posixpath.join("/run/secrets", (secret.get("File") or {}).get("Name", ""))


def _data_mounts(container: ContainerSpec) -> Iterator[DataMount]:
    for mount in container.get("Mounts") or []:
        if (kind := mount.get("Type", "volume")) == "tmpfs":
            continue
        driver = (mount.get("VolumeOptions") or {}).get("DriverConfig") or {}
        yield DataMount(
            target=mount.get("Target", ""),
            source=mount.get("Source", ""),
            is_bind=kind == "bind",
            is_read_only=bool(mount.get("ReadOnly")),
            is_shared=kind == "cluster",
            file_system=(driver.get("Options") or {}).get("type", ""),
        )


def adopted_function(
    service: Service, adoption: Adoption, tasks: Sequence[Task], layout: SwarmLayout
) -> DeployedFunction:
    """Return an adopted service as the reconciler and the commands see it."""
    spec = service["Spec"]
    web = adoption.web
    live = sorted(
        (
            _adopted_task(task, spec, web.networks[0] if web else "", layout)
            for task in tasks
            if state_of(task) not in TERMINAL_STATES
        ),
        key=lambda task: (task.slot, task.id),
    )
    running = sum(task.is_running for task in live)
    replicas = desired_replicas(spec)
    wanted = sum(task.is_wanted for task in live) if replicas is None else replicas
    ownership = layout.ownership(service)
    is_paused = is_locked(service) and is_update_paused(service)
    findings = [*adoption.obstacles, *adoption.warnings]
    if is_paused and adoption.scale is not None:
        findings.append(_PAUSED_UPDATE)
    # During a wake-up, the only tasks may be those that the last sleep is still removing.
    is_scheduled = any(task.get("DesiredState") != "remove" for task in tasks)
    problem = missing_replicas_reason(spec, tasks) if running < wanted and is_scheduled else ""
    is_failing = problem and (crash_loop_reason(tasks) or not any(map(is_wanted, tasks)))
    has_slept = 0 in (replicas, desired_replicas(service.get("PreviousSpec") or spec))
    data = AdoptedPlacement()
    if adoption.has_local_data:
        data = layout.homes.for_adopted(spec, has_slept=has_slept)
    return DeployedFunction(
        spec=FunctionSettings(
            name=spec["Name"],
            scale=adoption.scale,
            awake_hours=adoption.awake_hours,
            limit_cpu=_cpu_limit(spec),
            isolation="none",
            calls=web.calls if web else CallPolicy(),
        ),
        stack=stack_of(service),
        image=image_of(service),
        digest=str(container_of(service).get("Image") or ""),
        # Its own labels would make it reachable on the gateway's public port.
        labels={PORT_LABEL: str(web.port), STICKY: str(web.is_sticky), **web.http_labels}
        if web
        else {},
        created=unix_time(service["CreatedAt"]),
        updated=unix_time(service["UpdatedAt"]),
        wanted=wanted,
        running=running,
        pinned=adoption.is_pinned,
        cores=placement.cores(spec["TaskTemplate"], layout.nodes),
        template=template_hash(spec),
        updating=is_updating(service),
        conditions=(
            *causes("advisory", *map(str, findings)),
            *causes("exiting" if is_failing else "missing", problem),
            *causes("wake", placement.why_no_node(spec["TaskTemplate"], layout.nodes)),
        ),
        adopted=AdoptedService(
            settings=adoption,
            subnets=layout.subnets(web.networks) if web else (),
            tasks=tuple(live),
            version=read_version(service, tasks, ownership),
            wake_obstacle=str(data.obstacle or ""),
            wrong_nodes=data.wrong_nodes,
            owner_replicas=wanted if replicas is None else ownership.count,
            is_paused=is_paused,
            has_slept=has_slept,
        ),
    )


def _adopted_task(task: Task, spec: ServiceSpec, network: str, layout: SwarmLayout) -> AdoptedTask:
    status = task["Status"]
    slot = int(task.get("Slot") or 0)
    node_id = str(task.get("NodeID") or "")
    return AdoptedTask(
        id=task["ID"],
        name=f"{spec['Name']}.{slot or node_id}.{task['ID']}",
        slot=slot,
        node=layout.hostname(node_id),
        node_id=node_id,
        container_id=(status.get("ContainerStatus") or {}).get("ContainerID", ""),
        address=next(iter(addresses_of(task, [network])), ""),
        image=str((task["Spec"].get("ContainerSpec") or {}).get("Image") or ""),
        state=state_of(task),
        is_wanted=is_wanted(task),
        is_current=is_current(task, spec),
        state_since=unix_time(status.get("Timestamp") or task["CreatedAt"]),
    )
