"""Lists volumes, and changes the home of one without copying it. Raises Docker's errors."""

from __future__ import annotations

from collections.abc import Sequence

from funker.backends.errors import MissingResource, NoNodeFits, VolumeUnavailable
from funker.backends.models import VolumeReport
from funker.backends.operations.manager import Operations
from funker.backends.swarm import node_exclusion
from funker.backends.swarm.control_plane import jobs_node
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import MountSpec, Node, Service
from funker.backends.swarm.services.components import HOLDER_LABEL, component_of, is_adopted_service
from funker.backends.swarm.services.exclusion_label import HOME_PREFIX, OLD_AFFINITY_PREFIX
from funker.backends.swarm.services.network import STACK
from funker.backends.swarm.services.placement import hostname, is_down, node_state
from funker.backends.swarm.services.service_reader import (
    container_of,
    is_function,
    labels_of,
    stack_of,
)
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.first_home import OLD_RECORD_PREFIX
from funker.backends.swarm.volumes.keeper import Keeper
from funker.backends.swarm.volumes.record import VolumeRecord, constraint_for, key_of
from funker.backends.swarm.volumes.rule import Homes, describe, home_on, local_mounts, user_of
from funker.backends.swarm.volumes.survey import Survey
from funker.progress_log import report_warning


def mounting(services: Sequence[Service], source: str) -> list[Service]:
    """Return all services that mount the volume, except for holders and other helpers."""
    return [
        service
        for service in services
        if source in local_mounts(service["Spec"])
        and HOLDER_LABEL not in labels_of(service)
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


def require_available(node: Node) -> None:
    if (state := node_state(node)) != "ready":
        name = hostname(node)
        activate = f"Run `docker node update --availability active {name}` first."
        hint = activate if state in ("drain", "pause") else "Try again when it is back."
        raise NoNodeFits(f"{name} takes no tasks ({state})", hint=hint)


def with_job_store(engine: Engine, homes: Homes) -> Homes:
    record = jobs_node.volume_record(engine)
    return (
        Homes({**homes.records, record.key: record}, homes.moves, homes.nodes) if record else homes
    )


def list_volumes(engine: Engine) -> list[VolumeReport]:
    homes, services = with_job_store(engine, store.load(engine)), engine.api.services()
    homeless = {
        source
        for service in services
        if is_function(service) or is_adopted_service(service)
        for source, mount in local_mounts(service["Spec"]).items()
        if not homes.record(source) and not (mount.get("Type") == "bind" and mount.get("ReadOnly"))
    }
    records = [*homes.records.values(), *(VolumeRecord(source=source) for source in homeless)]
    survey = Survey(engine)
    reports = (
        _report(record, homes, services, survey)
        for record in sorted(records, key=lambda record: (record.source, record.user))
    )
    return [report for report in reports if report]


def _report(
    record: VolumeRecord, homes: Homes, services: Sequence[Service], survey: Survey
) -> VolumeReport | None:
    """Return None for a volume that has no users, and that no node has any more."""
    source, names = record.source, {node["ID"]: hostname(node) for node in homes.nodes}
    users = [
        service
        for service in mounting(services, source)
        if homes.record(source, user_of(service["Spec"])) in (record, None)
    ]
    listed = {} if source.startswith("/") else survey.volumes
    found = {names[id] for id in listed.keys() & names if source in listed[id]}
    unknown = {*names.values()} - {names.get(id) for id in listed}
    own = [names.get(home.node_id, home.hostname) for home in record.homes]
    copies = (found | ((record.copies | record.incomplete) & unknown)) - {*own}
    if not (users or found or copies) and record.node_ids <= listed.keys():
        return None
    is_job_store = any(map(component_of, users))
    findings = (homes.home_problem(record, home) for home in record.homes)
    problem = next(filter(None, findings), None)
    status = "ok" if record.homes else "each node has its own"
    if move := next((move for move in homes.moves if source in move.sources), None):
        status, problem = f"moving to {move.destination.hostname}", None
    elif problem:
        status = "unavailable"
    elif any(source not in listed.get(id, [source]) for id in record.node_ids):
        status = "missing"
    elif len(own) > 1 or record.user:
        status = "split"
    return VolumeReport(
        name=source,
        homes=tuple(own),
        users=tuple(sorted(service["Spec"]["Name"] for service in users)),
        copies=tuple(sorted(copies)),
        incomplete=tuple(sorted(copies & record.incomplete)),
        status=status,
        problem=str(problem).replace("its", "the", 1) if problem and not is_job_store else "",
        constraint=constraint_for(record.key) if record.homes and not is_job_store else "",
    )


def set_home(
    engine: Engine, operations: Operations, source: str, node_name: str, *, empty: bool
) -> None:
    """See `VolumeManager.set_volume_home`."""

    def users() -> list[Service]:
        return mounting(engine.api.services(), source)

    if any(map(component_of, users())):
        hint = "For the job store, use `funker up --jobs-on NODE`, or `--new-jobs`."
        raise VolumeUnavailable(f"{source} belongs to the controller", hint=hint)
    with operations.hold_all(
        "change of a volume's home", lambda: operation_names([source], users())
    ):
        homes = store.load(engine)
        node = named_node(homes, node_name)
        _require_content(engine, homes, source, node, users(), empty=empty)
        switch(engine, source, node)
        Keeper(engine, [source]).settle()
    homes = store.load(engine)
    for service in users():
        if obstacle := homes.obstacle(service["Spec"]):
            report_warning(f"{service['Spec']['Name']} can't start with it: {obstacle}")


def _require_content(
    engine: Engine, homes: Homes, source: str, node: Node, users: Sequence[Service], *, empty: bool
) -> None:
    survey = Survey(engine, container_of(users[0])["Image"] if users else "")
    content = survey.content(mount_of(users, source), [node]).get(node["ID"])
    name, data, record = hostname(node), describe(source), homes.record(source)
    if content == "files" and record and name in record.incomplete:
        raise VolumeUnavailable(
            f"the {data} on {name} is the incomplete copy of a cancelled move",
            hint=f"Repeat the move. Or run `docker volume rm {source}` there, and add `--empty`.",
        )
    if content == "files" and empty:
        raise VolumeUnavailable(
            f"the {data} on {name} has files, which Funker doesn't delete",
            hint="Leave out `--empty` to use them.",
        )
    if content != "files" and not empty:
        problem = f"{name} has no files in a {data}"
        raise MissingResource(
            problem if content else f"Funker can't read a {data} on {name}",
            hint=f"`funker volume move {source} {name}` copies the data there. To go on without "
            "it, add `--empty`.",
        )


def switch(engine: Engine, source: str, node: Node) -> None:
    """Make the node the only home for all users. The caller then runs a `Keeper`."""
    homes = store.load(engine)
    separate = [each for each in homes.records.values() if each.source == source and each.user]
    others = {home.hostname for record in separate for home in record.homes}
    store.change(engine, source, lambda record: record.moved_to(home_on(node), others))
    for record in separate:
        store.remove(engine, record)
    # Up to release 0.3.0, a command would follow the old labels back.
    outdated = [HOME_PREFIX + record.key for record in separate] + [
        prefix + service["Spec"]["Name"]
        for service in mounting(engine.api.services(), source)
        for prefix in (OLD_RECORD_PREFIX, OLD_AFFINITY_PREFIX)
    ]
    for each in homes.nodes:
        node_exclusion.lift(engine, each["ID"], outdated)
