"""Reads and writes the records, by compare-and-swap, and the node labels that follow from them."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Mapping

from funker.backends.errors import BackendError
from funker.backends.labelled_store import Revisions
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node
from funker.backends.swarm.services import node_labels
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.volumes.record import Move, Record, VolumeRecord, key_of
from funker.backends.swarm.volumes.rule import Homes, Stamps

#: The labels of the configs.
VOLUME_LABEL = "funker.volume"
MOVE_LABEL = "funker.volume-move"
#: Each conflict means that another writer has succeeded.
_MAX_ATTEMPTS = 20


def load(engine: Engine) -> Homes:
    # A move is removed after it has changed its volumes' records, so it is read before them.
    unfinished = moves(engine)
    with engine.errors():
        nodes = sorted(engine.api.nodes(), key=lambda node: str(node["ID"]))
    return Homes(_read(engine, VolumeRecord, VOLUME_LABEL), unfinished, nodes)


def moves(engine: Engine) -> list[Move]:
    return [*_read(engine, Move, MOVE_LABEL).values()]


def save[R: Record](engine: Engine, record: R, **changes: object) -> R | None:
    """Store and return the record's next revision. None if the stored one is another by now."""
    revisions = _revisions(engine, record)
    if max(revisions.read(), default=0) != record.revision:
        return None
    record = record.model_copy(update={**changes, "revision": record.revision + 1})
    return record if revisions.put(record.revision, record.model_dump_json().encode()) else None


def change(engine: Engine, source: str, apply: Callable[[VolumeRecord], VolumeRecord]) -> None:
    """Apply a change to a volume's latest record, or to an empty one."""
    for _ in range(_MAX_ATTEMPTS):
        record = load(engine).record(source) or VolumeRecord(source=source)
        if (changed := apply(record)) == record or save(engine, changed):
            return
    raise unreadable_error(source)


def unreadable_error(source: str) -> BackendError:
    return BackendError(
        f"the record of {source} is damaged, or from a later release of Funker",
        hint=f"Upgrade Funker, or remove the config funker-volume-{key_of(source)}-NUMBER.",
    )


def remove(engine: Engine, record: Record) -> None:
    _revisions(engine, record).remove_up_to(record.revision)


def write_labels(engine: Engine, homes: Homes, stamps: Stamps) -> None:
    """Correct the nodes whose labels don't match `homes`. Labels without a record stay."""

    def corrected(node: Node, known: Homes | None, labels: Mapping[str, str]) -> dict[str, str]:
        # A write uses records that are newer than the node's version, or it could undo a move.
        latest = known or load(engine)
        node = next((each for each in latest.nodes if each["ID"] == node["ID"]), node)
        derived = {name for record in latest.records.values() for name in record.labels}
        result = {name: text for name, text in labels.items() if name not in derived}
        for record in latest.records.values():
            if latest.gets_label(record, node, stamps):
                result |= record.labels
        return result

    for node in homes.nodes:
        if corrected(node, homes, labels := node["Spec"].get("Labels") or {}) != labels:
            node_labels.update(engine, node["ID"], functools.partial(corrected, node, None))


def _read[R: Record](engine: Engine, model: type[R], label: str) -> dict[str, R]:
    records = []
    for item in SwarmStore(engine).items("config", label):
        with contextlib.suppress(ValueError):  # its labels and constraints stay as they are
            records.append(model.model_validate_json(item.content))
    return {record.key: record for record in sorted(records, key=lambda each: each.revision)}


def _revisions(engine: Engine, record: Record) -> Revisions:
    label = MOVE_LABEL if isinstance(record, Move) else VOLUME_LABEL
    return Revisions(SwarmStore(engine), label, f"{label.replace('.', '-')}-{record.key}", "-")
