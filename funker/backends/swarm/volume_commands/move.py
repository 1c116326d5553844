"""`funker volume move`: copies a volume to another node, with the other volumes of its users.

The source is only read, and it stays the home until the copy is verified.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from funker.backends.errors import BackendError, MissingResource, VolumeUnavailable
from funker.backends.operations.manager import Operations
from funker.backends.swarm.copier.client import Copier
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import MountSpec, Node, Service, Task
from funker.backends.swarm.images import image_distribution
from funker.backends.swarm.rollout.replica_readiness import wait_for_tasks
from funker.backends.swarm.services.components import component_of
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.home_label import home_constraints
from funker.backends.swarm.services.placement import (
    REGISTRY_HINT,
    hostname,
    matching_nodes,
    require_available,
)
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    container_of,
    desired_replicas,
    is_function,
)
from funker.backends.swarm.services.tasks import TaskWatch
from funker.backends.swarm.volume_commands.lookup import (
    mount_of,
    mounting,
    named_node,
    operation_names,
    require_stoppable,
)
from funker.backends.swarm.volume_commands.switch import switching
from funker.backends.swarm.volumes import guard, store
from funker.backends.swarm.volumes.keeper import Keeper
from funker.backends.swarm.volumes.record import COMPONENT_CONSTRAINTS, VolumeRecord, constraint_for
from funker.backends.swarm.volumes.rule import Homes, describe
from funker.backends.swarm.volumes.survey import Survey


class _Plan(NamedTuple):
    homes: Homes
    #: The volumes that aren't at the destination yet.
    records: list[VolumeRecord]
    mounts: list[MountSpec]
    users: list[Service]
    operations: set[str]


def move(
    engine: Engine,
    operations: Operations,
    source: str,
    node_name: str,
    *,
    replace: bool,
    on_progress: Callable[[int, int], None],
) -> list[str]:
    """See `VolumeManager.move_volume`."""
    Keeper(engine, [source]).settle()
    destination = named_node(store.load(engine), node_name)
    with operations.lock_all("volume move", lambda: _plan(engine, source, destination).operations):
        plan = _plan(engine, source, destination)
        if not plan.records:
            return []
        origin = _origin(plan)
        sources = [record.source for record in plan.records]
        copier = Copier.for_move(engine, sources)
        for user in plan.users:
            _require_able_to_follow(engine, plan, user, destination)
        _require_free(engine, plan, origin, destination, replace=replace)
        size, there = (
            copier.measure(plan.mounts, origin).used,
            copier.measure(plan.mounts, destination),
        )
        there.require(size - there.used, destination)
        with switching(engine, operations, sources, destination, plan.users):
            try:
                # Tasks on a node that is down count as stopped, but may still write.
                require_available(engine.api.inspect_node(origin["ID"]))
                for each in sources:
                    _mark_incomplete(engine, each, destination)
                copier.copy(plan.mounts, origin, destination, on_progress)
            except BackendError as error:
                error.add_hint(f"The home is still {hostname(origin)}.")
                raise
    _wait_for_replicas(engine, plan.users, hostname(destination))
    return sources


def _plan(engine: Engine, source: str, destination: Node) -> _Plan:
    homes, services = store.load(engine), engine.api.services()
    if (first := homes.record(source)) is None:
        raise MissingResource(
            f"no {describe(source)} has a home",
            hint=f"See `funker volume ls`. `funker volume home {source} NODE` gives it one.",
        )
    pending, records, users = [first], [], {}
    while pending:
        record = pending.pop()
        if record in records or record.node_ids == {destination["ID"]}:
            continue
        records.append(record)
        for user in mounting(services, record.source):
            # Any other service has a volume of the same name on a third node.
            if {n["ID"] for n in homes.allowed(user["Spec"])} & {
                *record.node_ids,
                destination["ID"],
            }:
                users[user["ID"]] = user
                pending += homes.records_of(user["Spec"])
    sources = [record.source for record in records]
    mounts = [mount_of(mounting(services, each), each) for each in sources]
    # An interrupted move may have switched this volume, and have yet to start its users.
    unfinished = (move.operations for move in homes.moves if source in move.sources)
    names = operation_names([source, *sources], [*users.values()]).union(*unfinished)
    return _Plan(homes, records, mounts, [*users.values()], names)


def _origin(plan: _Plan) -> Node:
    """Return the one node that has all volumes. Raises `BackendError` if they can't be read."""
    first = plan.records[0]
    for record, mount in zip(plan.records, plan.mounts, strict=True):
        source, data = record.source, describe(record.source)
        choose = f"`funker volume home {source} NODE --force`"
        if not guard.is_plain(mount):
            hint = f"Stop its users, copy its files yourself, and run {choose}."
            raise VolumeUnavailable(f"the {data} isn't in a directory of Docker's", hint=hint)
        if record.component and len(record.homes) > 1:
            hint = "`funker up --https-nodes N` chooses them, and copies the certificates."
            raise VolumeUnavailable(f"the {data} has several homes", hint=hint)
        is_split = any(each.user and each.source == source for each in plan.homes.records.values())
        if is_split or len(record.homes) != 1:
            hint = f"Choose the copy to keep with {choose} first."
            raise VolumeUnavailable(f"the {data} is in use on several nodes", hint=hint)
        if record.node_ids != first.node_ids:
            hint = f"Move {source} to {first.homes[0].hostname} first."
            raise VolumeUnavailable(f"{source} and {first.source} have different homes", hint=hint)
        if node := plan.homes.node(record.homes[0]):
            require_available(node)
        if problem := plan.homes.home_problem(record, record.homes[0]):
            raise VolumeUnavailable(f"can't move {source}: {problem.problem}", hint=problem.fix)
    assert node is not None
    return node


def _require_able_to_follow(engine: Engine, plan: _Plan, user: Service, destination: Node) -> None:
    spec, name, node = user["Spec"], user["Spec"]["Name"], hostname(destination)
    require_stoppable(engine, user)
    needed = {constraint_for(record.key) for record in plan.homes.records_of(spec)}
    if not component_of(user) and (missing := needed - home_constraints(spec)):
        raise VolumeUnavailable(
            f"{name} wouldn't follow its volume, and Funker doesn't change its placement",
            hint=f"In its stack file, use the placement constraint {' and '.join(sorted(missing))} "
            "instead of one for a node, and deploy that.",
        )
    image = container_of(user)["Image"]
    if image.startswith("sha256:") or (is_function(user) and "@" not in image):
        raise VolumeUnavailable(f"{node} can't get the image of {name}", hint=REGISTRY_HINT)
    constraints = [
        text for text in constraints_of(spec) if text not in COMPONENT_CONSTRAINTS.values()
    ]
    template = spec["TaskTemplate"].copy()
    template["Placement"] = {
        **template.get("Placement", {}),
        "Constraints": [*constraints, f"node.id=={destination['ID']}"],
    }
    if needed and not matching_nodes(template, [destination]):
        raise VolumeUnavailable(
            f"{name} may not run on {node}: it needs {' and '.join(constraints) or 'its platform'}",
            hint=f"Remove that constraint first, as with `funker update {name} --unset constraint`."
            " It stays with its volume.",
        )
    if is_function(user):
        timeout_s = image_distribution.COMMAND_TIMEOUT_S
        there = spec | {"TaskTemplate": template}
        for problem in image_distribution.distribute(engine, there, timeout_s=timeout_s):
            raise VolumeUnavailable(f"{name}: {problem}", hint="Nothing was moved.")


def _require_free(
    engine: Engine, plan: _Plan, origin: Node, destination: Node, *, replace: bool
) -> None:
    """Raise unless the volumes exist, only the users write to them, and no copy is overwritten."""
    survey, name = Survey(engine), hostname(destination)
    for record, mount in zip(plan.records, plan.mounts, strict=True):
        for node in (origin, destination):
            if node["ID"] not in survey.writers:
                problem = f"{hostname(node)} can't run the controller's image"
                raise VolumeUnavailable(problem, hint=f"See `funker nodes`. {REGISTRY_HINT}")
            for writer in survey.writers[node["ID"]].get(record.source, ()):
                problem = f"the container {writer} on {hostname(node)} uses {record.source}"
                raise VolumeUnavailable(problem, hint="Stop it first.")
        if record.source not in survey.volumes[origin["ID"]]:
            problem = f"{hostname(origin)} has no volume {record.source}"
            raise MissingResource(problem, hint="See `funker volume ls`.")
        may_overwrite = replace or name in record.incomplete
        if not may_overwrite and "files" in survey.content(mount, [destination]).values():
            raise VolumeUnavailable(
                f"{name} already has files in a volume {record.source}",
                hint="`--replace` deletes them first.",
            )


def _mark_incomplete(engine: Engine, source: str, node: Node) -> None:
    def mark(record: VolumeRecord) -> VolumeRecord:
        return record.model_copy(update={"incomplete": record.incomplete | {hostname(node)}})

    store.change(engine, source, mark)


def _wait_for_replicas(engine: Engine, users: Sequence[Service], node: str) -> None:
    services = Services(engine)
    for name in (user["Spec"]["Name"] for user in users):
        service = services.existing(name)
        if desired_replicas(service["Spec"]):
            watch = TaskWatch(name, service["Spec"]["TaskTemplate"], desired=1)

            def fetch(name: str = name, watch: TaskWatch = watch) -> list[Task]:
                latest = services.existing(name)
                watch.desired = min(1, desired_replicas(latest["Spec"]) or 0)  # it may fall asleep
                return services.tasks(latest)

            try:
                wait_for_tasks(watch, fetch)
            except BackendError as error:
                error.add_hint(f"The move itself is complete: the home is {node}.")
                raise
