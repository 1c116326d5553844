"""Records the homes of volumes that have none, and removes what stood in for records.

Up to release 0.3.0, node labels and adoption records hold the homes. Up to release 0.4.0, a volume
whose driver or options suggest a server has none, and Funker constrains the functions of stacks.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import json
from collections.abc import Iterator, Mapping, Sequence

from pydantic import BaseModel, ValidationError

from funker.backends.errors import Removed
from funker.backends.swarm.backup import selection
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, ServiceSpec
from funker.backends.swarm.install import saved_settings
from funker.backends.swarm.services import node_labels
from funker.backends.swarm.services.adoption_records import ADOPTIONS
from funker.backends.swarm.services.components import is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.home_label import home_constraints, set_home_constraints
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.service_reader import (
    desired_replicas,
    is_function,
    labels_of,
    stack_of,
)
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.volumes import first_home, store
from funker.backends.swarm.volumes.driver import Driver
from funker.backends.swarm.volumes.record import Home, VolumeRecord
from funker.backends.swarm.volumes.rule import Homes, governed_mounts, home_on, user_of
from funker.backends.swarm.volumes.survey import Survey
from funker.progress_log import report_warning
from funker.spec import backup_label
from funker.spec.reserved_names import SHARED_VOLUMES

#: Followed by a function's name. Each node has the function's record in such a label.
_RECORD_PREFIX = "funker.data.v1."
#: Followed by a function's name. It marks the nodes without the function's data.
_NO_DATA_PREFIX = "funker.no-volume.v1."
#: Marks a stack's function to which Funker has added the constraints of its homes.
_ADDED_LABEL = "funker.home-added"


class _OldRecord(BaseModel, frozen=True):
    revision: int = 0
    volumes: list[str] = []
    #: The host names of the nodes that have the data, and of those that had it, by node ID.
    current: dict[str, str] = {}
    earlier: dict[str, str] = {}


def record_homes(engine: Engine) -> None:
    """Store a record for each volume that has only an old one."""
    homes = store.load(engine)
    services = [s for s in engine.api.services() if is_function(s) or is_adopted_service(s)]
    old = _old_records(homes.nodes)
    asleep = _nodes_of_sleeping_services(engine)
    sources = {source for record in old.values() for source in record.volumes}
    sources.update(*(governed_mounts(s["Spec"]) for s in services if s["ID"] in asleep))
    for source in sorted(s for s in sources if not homes.record(s)):
        about = {function: record for function, record in old.items() if source in record.volumes}
        users = [service for service in services if source in governed_mounts(service["Spec"])]
        known = {
            user["ID"]: asleep.get(user["ID"])
            or about.get(user_of(user["Spec"]), _OldRecord()).current
            for user in users
        }
        if users:
            tasks = engine.api.tasks(filters={"service": [*known]})
            known_homes = {id: {*_homes(places, homes.nodes)} for id, places in known.items()}
            records = first_home.records_in_use(source, users, tasks, homes, known_homes)
        else:  # its function was removed, and may be deployed again
            places = {id: name for each in about.values() for id, name in each.current.items()}
            records = [VolumeRecord(source=source, homes=(*_homes(places, homes.nodes),))]
        copies = {name for record in about.values() for name in record.earlier.values()}
        for record in records if records[-1].homes else ():
            others = copies - {home.hostname for home in record.homes}
            store.save(engine, record, copies=frozenset(others))


def record_formerly_shared(engine: Engine) -> None:
    """Give the volumes that counted as shared a home on each node that uses them, and name them."""
    homes = store.load(engine)
    services = [s for s in engine.api.services() if is_function(s) or is_adopted_service(s)]
    existing = {v["Name"]: Driver.of_volume(v) for v in engine.api.volumes()["Volumes"] or ()}
    sources = {
        source
        for service in services
        for source, mount in governed_mounts(service["Spec"]).items()
        if not (mount.get("ReadOnly") or homes.record(source))
        and any(map(_counted_as_shared, (Driver.of_mount(mount), existing.get(source, Driver()))))
    }
    for source in sorted(sources):
        users = [service for service in services if source in governed_mounts(service["Spec"])]
        asleep = {
            user["ID"]: {*map(home_on, homes.allowed(user["Spec"]))}
            for user in users
            if desired_replicas(user["Spec"]) == 0
        }
        tasks = engine.api.tasks(filters={"service": [user["ID"] for user in users]})
        records = first_home.records_in_use(source, users, tasks, homes, asleep)
        for record in records if records[-1].homes else ():
            store.save(engine, record)
        names = ", ".join(sorted(user["Spec"]["Name"] for user in users))
        report_warning(
            f"the volume {source} now gets a home, and {names} must stay on its nodes. If all "
            f"nodes share its data, add the label {SHARED_VOLUMES}=true to each"
        )


def _counted_as_shared(driver: Driver) -> bool:
    device = driver.options.get("device", "")
    return driver.name != Driver().name or ":" in device or device.startswith("//")


def replace_constraints(engine: Engine) -> None:
    """Confine each function to its homes. For that of a stack, this is the last time."""
    homes, services = store.load(engine), Services(engine)
    store.write_labels(engine, homes, {})
    for function in services.functions():
        spec = function["Spec"]
        if (changed := _confined(homes, spec)) == spec:
            continue
        with contextlib.suppress(Removed):
            services.change_spec(function, functools.partial(_confined, homes))
        is_added = _ADDED_LABEL in labels_of(function)
        if stack_of(function) and (is_added or home_constraints(changed) != home_constraints(spec)):
            report_warning(
                f"{spec['Name']} won't start after its next `docker stack deploy`, unless its "
                "stack file confines it to its data. Add the placement constraint "
                f"{' and '.join(sorted(home_constraints(changed)))}"
            )


def _confined(homes: Homes, spec: ServiceSpec) -> ServiceSpec:
    spec = copy.deepcopy(spec)
    spec["Labels"].pop(_ADDED_LABEL, None)
    if constraints := (placement := spec["TaskTemplate"].get("Placement") or {}).get("Constraints"):
        old = f"node.labels.{_NO_DATA_PREFIX}"
        placement["Constraints"] = [text for text in constraints if not text.startswith(old)]
    if not stack_of({"Spec": spec}) or homes.strays(spec):
        set_home_constraints(spec, homes.constraints(spec))
    return spec


def remove_old_labels(engine: Engine) -> None:
    """Remove the old labels, which no constraint needs after `replace_constraints`."""
    labelled = [node for node in engine.api.nodes() if any(map(_is_old, _labels(node)))]
    for node in labelled:
        node_labels.update(
            engine, node["ID"], lambda labels: {k: v for k, v in labels.items() if not _is_old(k)}
        )


def _is_old(label: str) -> bool:
    return label.startswith((_RECORD_PREFIX, _NO_DATA_PREFIX))


def _labels(node: Node) -> Mapping[str, str]:
    return node["Spec"].get("Labels") or {}


def _nodes_of_sleeping_services(engine: Engine) -> dict[str, dict[str, str]]:
    """Return the ID and host name of the node with an adopted service's data, by service ID."""
    nodes = {}
    for item in reversed(SwarmStore(engine).items("config", ADOPTIONS.label)):
        with contextlib.suppress(ValueError, TypeError, KeyError):  # newer, or edited by hand
            record = json.loads(item.content)
            if record["node_id"]:
                nodes[item.labels[ADOPTIONS.label]] = {record["node_id"]: record["node_name"]}
    return nodes


def _old_records(nodes: Sequence[Node]) -> dict[str, _OldRecord]:
    """Return the newest copy of each function's record, by the function's name."""
    copies = []
    for label, text in (item for node in nodes for item in _labels(node).items()):
        if label.startswith(_RECORD_PREFIX):
            with contextlib.suppress(ValidationError):  # edited by hand
                record = _OldRecord.model_validate_json(text)
                copies.append((label.removeprefix(_RECORD_PREFIX), record))
    return dict(sorted(copies, key=lambda each: each[1].revision))


def _homes(places: Mapping[str, str], nodes: Sequence[Node]) -> Iterator[Home]:
    for node_id, name in places.items():
        matches = [node for node in nodes if node["ID"] == node_id]
        matches += [node for node in nodes if hostname(node) == name]  # it has joined again
        yield home_on(matches[0]) if matches else Home(node_id=node_id, hostname=name)


def announce_backups(engine: Engine) -> None:
    """Say how much scheduled archives grow. They have no volumes up to release 0.4.0."""
    settings = saved_settings.options(engine) or {}
    found = selection.data_of(engine.api.services()) if settings.get("FUNKER_BACKUP") else []
    if names := [data.source for data in found if data.is_included]:
        sizes = Survey(engine).sizes().values()
        total = sum(max((each.get(name, 0) for each in sizes), default=0) for name in names)
        amount = f"up to {total // 2**20 + 1} MiB" if sizes else "their size"
        report_warning(
            f"backups now contain the volumes {', '.join(names)}, so each archive grows by "
            f"{amount}. The label {backup_label.LABEL}=false leaves a function's volumes out"
        )
