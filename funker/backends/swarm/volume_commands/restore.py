"""Brings volumes or the job store back from an archive, into a running swarm.

A restore is a move whose origin is the archive. The present copy stays: on its node if the home
changes, and otherwise in another volume. Raises Docker's errors.
"""

from __future__ import annotations

import functools
import shlex
from collections.abc import Callable, Collection, Iterable, Sequence

from funker.backends.errors import BackendError, NoController, NoNodeFits
from funker.backends.operations.manager import Operations
from funker.backends.swarm.copier.client import Copier
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec
from funker.backends.swarm.install import component_homes, saved_settings
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes, hostname, matching_nodes
from funker.backends.swarm.services.service_reader import constraints_of, container_of, variables_of
from funker.backends.swarm.volume_commands.lookup import (
    allowed_for,
    mount_of,
    mounting,
    named_node,
    operation_names,
    require_stoppable,
)
from funker.backends.swarm.volume_commands.switch import switching
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.record import constraint_for, key_of
from funker.backends.swarm.volumes.rule import Homes, is_placed_by_funker
from funker.backup.archive_format import SavedVolume
from funker.backup.errors import BackupError
from funker.backup.reader import Archive
from funker.backup.volumes import members
from funker.progress_log import report_progress, report_warning
from funker.protocol.errors import FunkerError

type Streams = Callable[[], Iterable[tuple[SavedVolume, Iterable[bytes]]]]


def restore_volumes(
    engine: Engine, operations: Operations, archive: Archive, names: Collection[str], node_name: str
) -> list[str]:
    """See `BackupManager.restore_volumes`."""
    return _restore_each(engine, operations, archive, members.named(archive, names), node_name)


def _restore_each(
    engine: Engine,
    operations: Operations,
    archive: Archive,
    saved: Sequence[SavedVolume],
    node_name: str,
) -> list[str]:
    lines = []
    for node, volumes in _by_node(engine, saved, node_name):
        streams = functools.partial(members.streams, archive, volumes)
        lines += _restore(engine, operations, volumes, node, streams)
    return lines


def restore_missing(engine: Engine, operations: Operations, archive: Archive) -> None:
    """See `BackupManager.finish_import`. A volume that fails doesn't cost the others."""
    failures = {}
    for volume in archive.info.summary.volumes:
        if members.component_in(volume.member):
            continue
        try:
            ((node, _),) = _by_node(engine, [volume], "")
            mount = mount_of(mounting(engine.api.services(), volume.name), volume.name)
            if Copier.for_move(engine, [volume.name]).measure([mount], node).has_files:
                report_warning(
                    f"{volume.name} on {hostname(node)} keeps the files that it has. To use them, "
                    f"run `funker volume home {volume.name} {hostname(node)}`. `--volume` "
                    "replaces them"
                )
            else:
                restore_volumes(engine, operations, archive, [volume.name], node["ID"])
        except FunkerError as error:
            failures[volume.name] = error.message
    if failures:
        options = " ".join(f"--volume {name}" for name in failures)
        reasons = "; ".join(f"{name}: {reason}" for name, reason in failures.items())
        raise BackupError(
            f"all else is restored, but not {reasons}",
            hint=f"Correct that, and repeat the command with `{options}`.",
        )


def restore_jobs(
    engine: Engine, operations: Operations, archive: Archive, node_name: str
) -> list[str]:
    """See `BackupManager.restore_jobs`."""
    if (jobs := components.services_by_component(engine).get("jobs")) is None:
        raise NoController("this needs the controller", hint="Start it with `funker up`.")
    if components.keeps_jobs_in_database(jobs["Spec"]):
        raise BackendError("the jobs are in PostgreSQL", hint="Restore its own dump instead.")
    source, member = component_homes.source_of(jobs["Spec"]), f"{members.COMPONENTS}/jobs"
    # Up to release 0.4.0, the summary doesn't list the job store.
    size = next((each.size for each in archive.info.summary.volumes if each.member == member), 0)
    volume = SavedVolume(name=source, member=member, size=size)
    return _restore_each(engine, operations, archive, [volume], node_name)


def _pause(engine: Engine) -> None:
    """Pause the controller without `up`, which would fail while the job store is unavailable."""

    def paused(spec: ServiceSpec) -> ServiceSpec:
        variables = variables_of(spec) | {"FUNKER_PAUSED": "1"}
        container_of({"Spec": spec})["Env"] = [f"{name}={text}" for name, text in variables.items()]
        return spec

    if (options := saved_settings.options(engine)) is not None:
        saved_settings.save(engine, {"settings": options | {"FUNKER_PAUSED": "1"}})
    for service in components.services(engine):
        if "FUNKER_PAUSED" in variables_of(service["Spec"]):
            Services(engine).change_spec(service, paused)


def _by_node(
    engine: Engine, volumes: Sequence[SavedVolume], node_name: str
) -> list[tuple[Node, list[SavedVolume]]]:
    """Choose a node for each volume. Raises `NoNodeFits`."""
    homes, services = store.load(engine), engine.api.services()
    local_node_id = engine.api.info()["Swarm"]["NodeID"]
    groups: dict[str, tuple[Node, list[SavedVolume]]] = {}
    for volume in volumes:
        nodes = [named_node(homes, node_name)] if node_name else eligible_nodes({}, homes.nodes)
        users = mounting(services, volume.name)
        node = _best_node(volume, users, allowed_for(homes, users, nodes), homes, local_node_id)
        groups.setdefault(node["ID"], (node, []))[1].append(volume)
    return [*groups.values()]


def _best_node(
    volume: SavedVolume,
    users: Sequence[Service],
    nodes: Sequence[Node],
    homes: Homes,
    local_node_id: str,
) -> Node:
    """Prefer its home, then that of its users' other volumes, and the node in the archive."""
    record = homes.record(volume.name)
    beside = {
        id for user in users for each in homes.records_of(user["Spec"]) for id in each.node_ids
    }
    if not nodes:
        raise NoNodeFits("the swarm has no available node", hint="See `docker node ls`.")
    return max(
        nodes,
        key=lambda node: (
            record is not None and node["ID"] in record.node_ids,
            node["ID"] in beside,
            hostname(node) == volume.node,
            node["ID"] == local_node_id,
        ),
    )


def _restore(
    engine: Engine,
    operations: Operations,
    volumes: Sequence[SavedVolume],
    node: Node,
    streams: Streams,
) -> list[str]:
    sources = [volume.name for volume in volumes]
    copier = Copier.for_move(engine, sources)

    def users() -> list[Service]:
        services = engine.api.services()
        return [*{s["ID"]: s for source in sources for s in mounting(services, source)}.values()]

    lines = []
    with operations.lock_all("restore of a volume", lambda: operation_names(sources, users())):
        stopped = users()
        for user in stopped:
            require_stoppable(engine, user)
        mounts = {source: mount_of(mounting(stopped, source), source) for source in sources}
        usage = {source: copier.measure([mount], node) for source, mount in mounts.items()}
        needed = sum(volume.size + usage[volume.name].used for volume in volumes)
        min(usage.values(), key=lambda each: each.free).require(needed, node)
        with switching(engine, operations, sources, node, stopped):
            for volume, stream in streams():
                name, kept = volume.name, ""
                report_progress(f"restoring {name} on {hostname(node)}")
                if members.component_in(volume.member) == "jobs":
                    _pause(engine)
                # Its users may have written their first files since it was measured.
                if usage[name].has_files or copier.measure([mounts[name]], node).has_files:
                    kept = members.name_for_present_copy(name)
                copier.install(mounts[name], node, stream, kept=kept)
                lines.append(f"restored {name} on {hostname(node)}")
                if kept:
                    lines.append(f"its previous files are in the volume {kept} there")
        for source in sources:
            store.set_awaits_files(engine, source, value=False)
    _warn_of_placement(engine, sources, node)
    return lines


def _warn_of_placement(engine: Engine, sources: Sequence[str], node: Node) -> None:
    """Say what owners have to change, and which functions still can't start."""
    homes, services = store.load(engine), engine.api.services()
    for source in sources:
        constraint = constraint_for(key_of(source))
        if not (users := mounting(services, source)):
            report_warning(
                f"no service mounts {source}. Give one that does the placement constraint "
                f"{constraint}, so that it runs on {hostname(node)}"
            )
        for spec in (user["Spec"] for user in users if not components.component_of(user)):
            if is_placed_by_funker(spec):
                if node["ID"] not in {each["ID"] for each in homes.allowed(spec)}:
                    report_warning(
                        f"{spec['Name']} may not run on {hostname(node)} yet. Run `funker update "
                        f"{spec['Name']} --unset constraint`, or deploy it if that lacks its image"
                    )
                elif obstacle := homes.obstacle(spec):
                    report_warning(f"{spec['Name']} can't start yet: {obstacle}")
            elif [each["ID"] for each in matching_nodes(spec["TaskTemplate"], homes.nodes)] != [
                node["ID"]
            ]:
                report_warning(_constraint_change(spec, constraint, node))


def _constraint_change(spec: ServiceSpec, constraint: str, node: Node) -> str:
    outdated = [
        text
        for text in constraints_of(spec)
        if not matching_nodes({"Placement": {"Constraints": [text]}}, [node])
    ]
    options = [f"--constraint-rm {shlex.quote(text)}" for text in outdated]
    command = shlex.join(["--constraint-add", constraint, spec["Name"]])
    return (
        f"{spec['Name']} has to run on {hostname(node)} to get the restored data. Run `docker "
        f"service update {' '.join([*options, command])}`, and change its stack file likewise"
    )
