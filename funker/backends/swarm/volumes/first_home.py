"""Chooses the home of a volume that has no record. Pure.

Services that already use it, as after an upgrade or a stack deploy, all keep their nodes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.services.service_reader import desired_replicas, is_function
from funker.backends.swarm.services.tasks import has_started, is_wanted
from funker.backends.swarm.volumes.record import Home, VolumeRecord, key_of
from funker.backends.swarm.volumes.rule import Homes, has_label, home_on, local_mounts, user_of


def records_in_use(
    source: str,
    users: Sequence[Service],
    tasks: Sequence[Task],
    homes: Homes,
    known: Mapping[str, set[Home]] = {},
) -> list[VolumeRecord]:
    """Return the records that keep each user where it is. The one that they share is last.

    `known` has nodes with a user's data, by service ID. Without a writer whose nodes are known, the
    last record has no home.
    """
    places: dict[str, set[Home]] = {}
    writers = set()
    for service in users:
        spec, user = service["Spec"], user_of(service["Spec"])
        own = [task for task in tasks if task["ServiceID"] == service["ID"]]
        nodes = _nodes_in_use(source, service, own, known.get(service["ID"], set()), homes)
        places.setdefault(user, set()).update(nodes)
        if places[user] and not local_mounts(spec)[source].get("ReadOnly"):
            writers.add(user)
    shared = places[min(writers, key=lambda user: (len(places[user]), user))] if writers else set()
    apart = {
        user: nodes
        for user, nodes in places.items()
        if (nodes != shared if user in writers else not nodes <= shared)
    }
    return [
        VolumeRecord(
            source=source,
            user=user,
            homes=tuple(sorted(nodes, key=lambda home: home.hostname)),
        )
        for user, nodes in (*apart.items(), ("", shared))
    ]


def _nodes_in_use(
    source: str, service: Service, tasks: Sequence[Task], known: set[Home], homes: Homes
) -> set[Home]:
    spec, allowed = service["Spec"], homes.allowed(service["Spec"])
    by_id = {node["ID"]: home_on(node) for node in homes.nodes}
    started = [
        task
        for task in sorted(tasks, key=lambda task: str(task["CreatedAt"]))
        if has_started(task)
        and task["NodeID"] in by_id
        and source in local_mounts({"Name": spec["Name"], "TaskTemplate": task["Spec"]})
    ]
    running = {by_id[task["NodeID"]] for task in started if is_wanted(task)}
    if nodes := running | known:
        return nodes
    if labelled := [node for node in homes.nodes if has_label(node, key_of(source))]:
        return {*map(home_on, labelled)}
    # A scale-down deletes the latest tasks, so those of a sleeping service prove nothing.
    is_asleep = desired_replicas(spec) == 0
    if len(allowed) == 1 or (is_asleep and is_function(service)):
        return {*map(home_on, allowed)}
    return {by_id[task["NodeID"]] for task in started[-1:] if not is_asleep}


def best_node(spec: ServiceSpec, nodes: Sequence[Node], tasks: Sequence[Task]) -> Node:
    """Return the node that the swarm would choose: one with room, and then the least busy one."""

    def reserved(template: Mapping[str, Any]) -> Counter[str]:
        return _amounts((template.get("Resources") or {}).get("Reservations") or {})

    def rank(node: Node) -> tuple[bool, int]:
        own = [task for task in tasks if task.get("NodeID") == node["ID"] and is_wanted(task)]
        needed = sum((reserved(task["Spec"]) for task in own), reserved(spec["TaskTemplate"]))
        return bool(needed - _amounts(node["Description"].get("Resources") or {})), len(own)

    return min(nodes, key=rank)


def _amounts(resources: Mapping[str, Any]) -> Counter[str]:
    amounts = Counter({name: resources.get(name, 0) for name in ("NanoCPUs", "MemoryBytes")})
    for generic in resources.get("GenericResources") or ():
        counted = generic.get("DiscreteResourceSpec") or generic["NamedResourceSpec"] | {"Value": 1}
        amounts[counted["Kind"]] += counted.get("Value", 0)
    return amounts
