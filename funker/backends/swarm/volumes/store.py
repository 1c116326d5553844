"""Reads and writes the records, by compare-and-swap, and the node labels that follow from them."""

from __future__ import annotations

import functools
import time
from collections.abc import Callable, Mapping
from typing import Any

from funker.backends.errors import BackendError
from funker.backends.records import Revisions, model_codec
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
#: They have no `unknown`: the labels and constraints of an unreadable record stay as they are.
_VOLUMES = Revisions(VOLUME_LABEL, "-", model_codec(VolumeRecord))
_MOVES = Revisions(MOVE_LABEL, "-", model_codec(Move))


def load(engine: Engine) -> Homes:
    # A move is removed after it has changed its volumes' records, so it is read before them.
    unfinished = moves(engine)
    with engine.errors():
        nodes = sorted(engine.api.nodes(), key=lambda node: str(node["ID"]))
    records = {record.key: record for record in _VOLUMES.all(SwarmStore(engine)).values()}
    return Homes(records, unfinished, nodes)


def moves(engine: Engine) -> list[Move]:
    return [*_MOVES.all(SwarmStore(engine)).values()]


def save[R: Record](engine: Engine, record: R, **changes: object) -> R | None:
    """Store and return the record's next revision. None if the stored one is another by now."""
    kind, key = _place(record)
    record = record.model_copy(update={**changes, "revision": record.revision + 1})
    return record if kind.save(SwarmStore(engine), record, key, record.revision) else None


def change(engine: Engine, source: str, apply: Callable[[VolumeRecord], VolumeRecord]) -> None:
    """Apply a change to a volume's latest record, or to an empty one."""
    for _ in range(_MAX_ATTEMPTS):
        record = load(engine).record(source) or VolumeRecord(source=source)
        if (changed := apply(record)) == record or save(engine, changed):
            return
    raise unreadable_error(source)


def give_up(engine: Engine, source: str) -> None:
    """Record that a volume's data is being replaced, so that its last backup is kept."""
    change(engine, source, lambda record: record.model_copy(update={"given_up_at": time.time()}))


def set_awaits_files(engine: Engine, source: str, *, value: bool) -> None:
    """See `VolumeRecord.awaits_files`."""
    change(engine, source, lambda record: record.model_copy(update={"awaits_files": value}))


def unreadable_error(source: str) -> BackendError:
    return BackendError(
        f"the record of {source} is damaged, or from a later release of Funker",
        hint=f"Upgrade Funker, or remove the config funker-volume-{key_of(source)}-NUMBER.",
    )


def remove(engine: Engine, record: Record) -> None:
    kind, key = _place(record)
    kind.remove_up_to(SwarmStore(engine), key, record.revision)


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


def _place(record: Record) -> tuple[Revisions[Any], str]:
    kind = _MOVES if isinstance(record, Move) else _VOLUMES
    return kind, f"{kind.label.replace('.', '-')}-{record.key}"
