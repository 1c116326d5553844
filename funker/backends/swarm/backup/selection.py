"""Decides which volumes and bind mounts belong to a backup, and where to read them. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from funker.backends.swarm.engine.objects import MountSpec, Node, Service, Task
from funker.backends.swarm.services.components import GUARD_LABEL, component_of, is_adopted_service
from funker.backends.swarm.services.network import STACK
from funker.backends.swarm.services.placement import hostname, node_state
from funker.backends.swarm.services.service_reader import is_function, labels_of, stack_of
from funker.backends.swarm.services.tasks import has_started, is_running
from funker.backends.swarm.volumes import guard
from funker.backends.swarm.volumes.driver import Driver
from funker.backends.swarm.volumes.rule import Homes, governed_mounts, local_mounts
from funker.spec import backup_label


@dataclass(frozen=True, slots=True)
class Data:
    """A volume or a bind mount's path."""

    mount: MountSpec
    users: Sequence[Service]
    is_included: bool

    @property
    def source(self) -> str:
        return self.mount["Source"]

    def __str__(self) -> str:
        kind = "host path" if self.mount.get("Type") == "bind" else "volume"
        names = ", ".join(sorted(user["Spec"]["Name"] for user in self.users))
        return f"the {kind} {self.source} of {names}"


def data_of(services: Sequence[Service]) -> list[Data]:
    """Return all data of these services. Only a function's named volumes need no label."""
    mounted: dict[str, list[tuple[Service, MountSpec]]] = {}
    for service in services:
        if component_of(service) or (stack_of(service) == STACK and not is_function(service)):
            continue
        for source, mount in local_mounts(service["Spec"]).items():
            if not (Driver.of_mount(mount).is_in_memory or GUARD_LABEL in labels_of(service)):
                mounted.setdefault(source, []).append((service, mount))
    found = []
    for source, uses in sorted(mounted.items()):
        is_included = any(_includes(*use) for use in uses) and not guard.is_template(source)
        # Other services mount many paths of the host only to read them.
        if is_included or any(
            is_function(user) or not mount.get("ReadOnly") for user, mount in uses
        ):
            found.append(Data(uses[0][1], [user for user, _ in uses], is_included))
    return found


def data_of_component(service: Service) -> Data:
    """Return the volume of a component of the controller."""
    mounts = local_mounts(service["Spec"]).values()
    return Data(next(each for each in mounts if each["Type"] == "volume"), [service], True)


def _includes(service: Service, mount: MountSpec) -> bool:
    default = is_function(service) and mount.get("Type") != "bind"
    return backup_label.includes(labels_of(service), mount["Target"], default=default)


def node_of(data: Data, homes: Homes, tasks: Sequence[Task]) -> Node | str:
    """Return the node from which to save the data, or why there is none.

    Any other node would create an empty volume, whose backups would replace the good ones.
    """
    record = homes.record(data.source)
    if (
        record
        and record.homes
        and any(_is_at_home(data.source, each, tasks) for each in data.users)
    ):
        problems = [homes.home_problem(record, home, article="the") for home in record.homes]
        for home, problem in zip(record.homes, problems, strict=True):
            if not problem and (node := homes.node(home)):
                return node
        return problems[0].problem if problems[0] else "it has no home"
    if not (node_id := _latest(data, tasks)):
        allowed = homes.allowed(data.users[0]["Spec"])
        if len(allowed) != 1:
            return "no node is known to have it, because none of its users has a task"
        node_id = allowed[0]["ID"]
    if (found := next((node for node in homes.nodes if node["ID"] == node_id), None)) is None:
        return "its node has left the swarm"
    state = node_state(found)
    return found if state == "ready" else f"its node {hostname(found)} is {state}"


def _is_at_home(source: str, user: Service, tasks: Sequence[Task]) -> bool:
    """Whether the record says where a service's data is. Its owner may run it elsewhere."""
    runs = any(task["ServiceID"] == user["ID"] and is_running(task) for task in tasks)
    is_kept = (
        is_function(user) or bool(component_of(user)) or (is_adopted_service(user) and not runs)
    )
    return is_kept and source in governed_mounts(user["Spec"])


def _latest(data: Data, tasks: Sequence[Task]) -> str:
    """Return the ID of the node whose task has mounted it last. A guard's counts least."""
    user_ids = {user["ID"] for user in data.users}
    names = {user["ID"]: user["Spec"]["Name"] for user in data.users}
    mounting = [
        task
        for task in tasks
        if has_started(task)
        and data.source
        in local_mounts({"Name": names.get(task["ServiceID"], ""), "TaskTemplate": task["Spec"]})
    ]
    mounting.sort(key=lambda t: (t["ServiceID"] in user_ids, is_running(t), t["CreatedAt"]))
    return mounting[-1]["NodeID"] if mounting else ""


def omitted(found: Sequence[Data], homes: Homes) -> Iterator[str]:
    """Describe the data that a backup leaves out."""
    yield from (str(data) for data in found if not data.is_included)
    for data in found:
        records = [each for each in homes.records.values() if each.source == data.source]
        if data.is_included and len({id for each in records for id in each.node_ids}) > 1:
            yield f"all but one node's copy of {data}"
