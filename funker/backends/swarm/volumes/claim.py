"""Prepares a command that starts a function's code: records homes, and constrains its spec."""

from __future__ import annotations

import copy
from collections.abc import Sequence

from funker.adoption.finding import Finding
from funker.backends.errors import VolumeUnavailable
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import MountSpec, Node, Service, ServiceSpec
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.home_label import set_home_constraints
from funker.backends.swarm.services.placement import eligible_nodes, hostname
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.volumes import first_home, store
from funker.backends.swarm.volumes.driver import Driver
from funker.backends.swarm.volumes.keeper import Keeper
from funker.backends.swarm.volumes.record import Home, VolumeRecord
from funker.backends.swarm.volumes.rule import (
    Homes,
    describe,
    governed_mounts,
    home_on,
    is_placed_by_funker,
    local_mounts,
    user_of,
)
from funker.backends.swarm.volumes.survey import Survey
from funker.progress_log import report_note
from funker.spec.reserved_names import SHARED_VOLUMES


def claim(engine: Engine, spec: ServiceSpec, *, starts_now: bool = True) -> None:
    """Give each volume that the function writes to a home, and the spec the homes' constraints.

    With `starts_now`, raises `VolumeUnavailable` if its replicas would have to wait.
    """
    survey = Survey(engine, container_of({"Spec": spec})["Image"])
    with engine.errors():
        _require_applicable_options(engine, spec, survey)
    homes = Homes()
    if mounts := governed_mounts(spec):
        with engine.errors():
            keeper = Keeper(engine, mounts.keys())
            keeper.settle()
            written = [mount for mount in mounts.values() if not mount.get("ReadOnly")]
            _record_homes(engine, spec, written, keeper, survey)
            store.write_labels(engine, store.load(engine), {})
        homes = store.load(engine)
        for source in (mount["Source"] for mount in written):
            if homes.with_data(spec) and not homes.record(source, user_of(spec)):
                raise store.unreadable_error(source)
    if is_placed_by_funker(spec):
        set_home_constraints(spec, homes.constraints(spec))
    if starts_now:
        _refuse(spec, homes.obstacle(spec))


def claimed(engine: Engine, function: Service, *, starts_now: bool = True) -> Service:
    """Like `claim`, for a deployed function. Returns its service, which has the constraints."""
    if not governed_mounts(function["Spec"]):
        return function
    claim(engine, copy.deepcopy(function["Spec"]), starts_now=starts_now)
    return Services(engine).existing(function["Spec"]["Name"])


def claimed_for_exec(engine: Engine, function: Service) -> Service:
    """Like `claimed`, for a user's own command, which may bring the files of an empty home."""
    function = claimed(engine, function, starts_now=False)
    if governed_mounts(spec := function["Spec"]):
        _refuse(spec, store.load(engine).misplacement(spec))
    return function


def accept_files(engine: Engine, function: Service) -> None:
    """Let functions start on this one's volumes again, after `funker volume home --empty`."""
    spec = function["Spec"]
    for record in store.load(engine).records_of(spec) if governed_mounts(spec) else ():
        if record.awaits_files:
            store.set_awaits_files(engine, record.source, value=False)


def _refuse(spec: ServiceSpec, obstacle: Finding | None) -> None:
    if obstacle:
        hint = obstacle.fix or "Try again after that"
        raise VolumeUnavailable(f"{spec['Name']} can't start: {obstacle.problem}", hint=f"{hint}.")


def _require_applicable_options(engine: Engine, spec: ServiceSpec, survey: Survey) -> None:
    """Raise if a mount gets a driver or options that Docker would ignore for an existing volume."""
    drivers = _drivers(spec)
    if drivers and (deployed := Services(engine).named(user_of(spec))):
        drivers = {s: d for s, d in drivers.items() if _drivers(deployed["Spec"]).get(s) != d}
    for source, wanted in drivers.items():
        homes = store.load(engine)
        record = homes.record(source, user_of(spec)) if source in governed_mounts(spec) else None
        for node in homes.allowed(spec):
            existing = survey.volumes.get(node["ID"], {}).get(source, wanted)
            is_used = record is None or node["ID"] in record.node_ids
            if is_used and (difference := existing.difference(wanted)):
                raise VolumeUnavailable(
                    f"the volume {source} on {hostname(node)} has {difference}, and Docker "
                    "doesn't change an existing volume",
                    hint="Give the mount a `source` that is new, and copy the data there. Or leave "
                    "out its driver and options, to use the volume as it is.",
                )


def _drivers(spec: ServiceSpec) -> dict[str, Driver]:
    """Return the driver and options of each mount that has any, by source."""
    drivers = {source: Driver.of_mount(mount) for source, mount in local_mounts(spec).items()}
    return {source: driver for source, driver in drivers.items() if driver != Driver()}


def _record_homes(
    engine: Engine, spec: ServiceSpec, mounts: Sequence[MountSpec], keeper: Keeper, survey: Survey
) -> None:
    """Record the volumes that have files where those are, and then the others beside them."""
    homes, user = store.load(engine), user_of(spec)
    allowed = homes.allowed(spec)
    unplaced = []
    for mount in mounts:
        source = mount["Source"]
        if record := homes.record(source, user):
            # The function is new, or its first deploy has failed. An empty volume binds nobody.
            nodes = [*filter(None, map(homes.node, record.homes))]
            if homes.obstacle(spec) and not keeper.users_of(source):
                content = [*survey.content(mount, nodes).values()]
                if len(content) == len(record.homes) and "files" not in content:
                    unplaced.append(record)
            continue
        content_by_node = survey.content(mount, allowed) if len(allowed) > 1 else {}
        with_files = [node for node in allowed if content_by_node.get(node["ID"]) == "files"]
        if len(with_files) > 1 and mount.get("Type") != "bind":
            raise _ambiguous(source, with_files)
        unknown = [node for node in allowed if node["ID"] not in content_by_node]
        if unknown and len(allowed) > 1:
            _check_unknown(survey, source, unknown)
        if len(with_files) == 1:
            keeper.record(VolumeRecord(source=source), [home_on(with_files[0])])
        else:
            unplaced.append(VolumeRecord(source=source))
            prepared = [node for node in allowed if content_by_node.get(node["ID"]) == "empty"]
            allowed = with_files or prepared or allowed
    for record in unplaced:
        if home := _new_home(engine, spec, allowed, unplaced):
            is_saved = keeper.record(record, [home])  # or a simultaneous deploy has chosen
            if is_saved and len(homes.nodes) > 1:
                report_note(
                    f"the {describe(record.source)} has its home on {home.hostname}. If all nodes "
                    f"share it, add the label {SHARED_VOLUMES}=true"
                )


def _check_unknown(survey: Survey, source: str, nodes: Sequence[Node]) -> None:
    """Name the nodes that may have the volume. Raise if one of them ought to have responded.

    A node can be down or drained for good, so it mustn't block all new volumes.
    """
    if failed := survey.expected(nodes):
        raise VolumeUnavailable(
            f"the search for an existing {describe(source)} has failed on {_names(failed)}",
            hint="Try again, or choose its node with `--constraint node.hostname==NODE`.",
        )
    report_note(
        f"{_names(nodes)} can't be searched for an existing {describe(source)}. If your data "
        f"is there, run `funker volume home {source} NODE --force`"
    )


def _names(nodes: Sequence[Node]) -> str:
    return " and ".join(sorted(map(hostname, nodes)))


def _new_home(
    engine: Engine, spec: ServiceSpec, allowed: Sequence[Node], unplaced: Sequence[VolumeRecord]
) -> Home | None:
    homes = store.load(engine)
    placed = {key: record for key, record in homes.records.items() if record not in unplaced}
    beside = Homes(placed, nodes=homes.nodes).with_data(spec)
    preferred = [node for node in beside if node["ID"] in {each["ID"] for each in allowed}]
    nodes = eligible_nodes({}, preferred) or eligible_nodes({}, beside) or beside
    return home_on(first_home.best_node(spec, nodes, engine.api.tasks())) if nodes else None


def _ambiguous(source: str, nodes: Sequence[Node]) -> VolumeUnavailable:
    return VolumeUnavailable(
        f"{_names(nodes)} each have files in a volume {source}",
        hint=f"Choose one with `funker volume home {source} NODE`. To use each node's own, mount "
        f"it `readonly`, or add `--label {SHARED_VOLUMES}=true`.",
    )
