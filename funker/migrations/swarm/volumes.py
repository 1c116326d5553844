"""Gives volumes the homes that node labels and adoption records have held up to release 0.3.0."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Mapping, Sequence

from pydantic import BaseModel, ValidationError

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node
from funker.backends.swarm.services import node_labels
from funker.backends.swarm.services.adoption_records import RECORD_LABEL
from funker.backends.swarm.services.components import is_adopted_service
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.references import without_shared_volumes
from funker.backends.swarm.services.service_reader import is_function
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.volumes import first_home, store
from funker.backends.swarm.volumes.keeper import Keeper
from funker.backends.swarm.volumes.record import Home, VolumeRecord
from funker.backends.swarm.volumes.rule import governed_mounts, home_on, user_of

#: Followed by a function's name. Each node has the function's record in such a label.
_RECORD_PREFIX = "funker.data.v1."
#: Followed by a function's name. It marks the nodes without the function's data.
_NO_DATA_PREFIX = "funker.no-volume.v1."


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
    for source in without_shared_volumes(engine, sorted(s for s in sources if not homes.record(s))):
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


def remove_old_labels(engine: Engine) -> None:
    """Remove the old labels, once each function has the constraint for its home instead.

    The constraints that name them are then true on every node, and go with the next deploy.
    """
    if labelled := [node for node in engine.api.nodes() if any(map(_is_old, _labels(node)))]:
        while not Keeper(engine, sources=()).update():  # a service was removed during the pass
            pass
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
    for item in reversed(SwarmStore(engine).items("config", RECORD_LABEL)):
        with contextlib.suppress(ValueError, TypeError, KeyError):  # newer, or edited by hand
            record = json.loads(item.content)
            if record["node_id"]:
                nodes[item.labels[RECORD_LABEL]] = {record["node_id"]: record["node_name"]}
    return nodes


def _old_records(nodes: Sequence[Node]) -> dict[str, _OldRecord]:
    """Return the newest copy of each function's record, by the function's name."""
    copies = []
    for label, text in (item for node in nodes for item in _labels(node).items()):
        if label.startswith(_RECORD_PREFIX):
            with contextlib.suppress(ValidationError):  # edited by hand
                record = _OldRecord.model_validate_json(text)
                copies.append((label.removeprefix(_RECORD_PREFIX), record))
    return dict(sorted(copies, key=lambda copy: copy[1].revision))


def _homes(places: Mapping[str, str], nodes: Sequence[Node]) -> Iterator[Home]:
    for node_id, name in places.items():
        matches = [node for node in nodes if node["ID"] == node_id]
        matches += [node for node in nodes if hostname(node) == name]  # it has joined again
        yield home_on(matches[0]) if matches else Home(node_id=node_id, hostname=name)
