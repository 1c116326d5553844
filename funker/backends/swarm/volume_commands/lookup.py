"""Finds the users of a volume, and the nodes that a command names."""

from __future__ import annotations

from collections.abc import Sequence

from funker.backends.errors import NoNodeFits, VolumeUnavailable
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import MountSpec, Node, Service
from funker.backends.swarm.services.components import GUARD_LABEL, component_of
from funker.backends.swarm.services.network import STACK
from funker.backends.swarm.services.placement import (
    eligible_nodes,
    hostname,
    is_down,
    require_available,
)
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    desired_replicas,
    labels_of,
    stack_of,
)
from funker.backends.swarm.temporary_service import runs_once
from funker.backends.swarm.volumes.record import key_of
from funker.backends.swarm.volumes.rule import Homes, is_placed_by_funker, local_mounts, user_of


def mounting(services: Sequence[Service], source: str) -> list[Service]:
    """Return all services that mount the volume, except for guards and other helpers."""
    return [
        service
        for service in services
        if source in local_mounts(service["Spec"])
        and GUARD_LABEL not in labels_of(service)
        and (component_of(service) or stack_of(service) != STACK)
    ]


def mount_of(users: Sequence[Service], source: str) -> MountSpec:
    if users:
        return local_mounts(users[0]["Spec"])[source]
    return {"Type": "bind" if source.startswith("/") else "volume", "Source": source}


def operation_names(sources: Sequence[str], users: Sequence[Service]) -> set[str]:
    """Return the operation records that keep other commands away from these volumes."""
    names = {name for each in users for name in (each["Spec"]["Name"], user_of(each["Spec"]))}
    return names | {f"volume.{key_of(source)}" for source in sources}


def named_node(homes: Homes, name: str) -> Node:
    """Return the available node with this host name or ID. Raises `NoNodeFits`."""
    named = [node for node in homes.nodes if name in (node["ID"], hostname(node))]
    named = [node for node in named if not is_down(node)] or named[:1]
    if len(named) != 1:
        problem = "several nodes named" if named else "no node"
        hint = "Give a host name or an ID from `docker node ls`."
        raise NoNodeFits(f"the swarm has {problem} {name}", hint=hint)
    require_available(named[0])
    return named[0]


def allowed_for(homes: Homes, users: Sequence[Service], nodes: Sequence[Node]) -> Sequence[Node]:
    """Return the nodes to which the users can follow their volume. Raises `NoNodeFits`.

    A user that no available node allows doesn't count. It can't be updated before its volume has
    an available home, so its constraints are changed afterwards.
    """
    for user in users:
        spec = user["Spec"]
        allowed = eligible_nodes({}, homes.allowed(spec))
        if allowed and (is_placed_by_funker(spec) or component_of(user)):
            names = " or ".join(map(hostname, nodes))
            if not (nodes := [node for node in nodes if node in allowed]):
                raise NoNodeFits(
                    f"{spec['Name']} may not run on {names}: "
                    f"it needs {' and '.join(constraints_of(spec)) or 'its platform'}",
                    hint=f"Choose another node, such as {hostname(allowed[0])}.",
                )
    return nodes


def require_stoppable(engine: Engine, user: Service) -> None:
    if runs_once(engine, user) or desired_replicas(user["Spec"]) is None:
        raise VolumeUnavailable(
            f"{user['Spec']['Name']} uses the volume, and can't be stopped",
            hint="Wait until it has ended, or remove it.",
        )
