"""Remembers how much memory one replica of each sleeping service has used.

One config has all figures, so that they outlast the reconciler.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from funker.backends.labelled_store import LabelledStore
from funker.backends.models import DeployedFunction, ReplicaReading
from funker.backends.records import Records, json_codec

#: The bytes by service ID.
FIGURES: Records[dict[str, int]] = Records(
    "funker.sleep-memory",
    "funker-sleep-memory-",
    json_codec(
        lambda sizes: {"bytes": sizes},
        lambda fields: {id: int(size) for id, size in fields["bytes"].items()},
    ),
)
#: The relative change of a figure that is worth a write to the swarm.
_TOLERANCE = 0.2


class SleepMemory:
    def __init__(self, store: LabelledStore) -> None:
        #: The bytes that each sleeping service saves, by name.
        self.saved: Mapping[str, int] = {}
        self._store = store
        # Both are by service ID.
        self._stored: dict[str, int] | None = None
        self._known: dict[str, int] = {}

    def update(
        self,
        services: Mapping[str, DeployedFunction],
        replicas: Mapping[str, Sequence[ReplicaReading]],
    ) -> None:
        """`services` are by ID, and `replicas` by name. Raises `BackendError`."""
        if self._stored is None:
            self._known = self._stored = FIGURES.get(self._store) or {}
        self._known = {
            id: size
            for id, service in services.items()
            if (size := _smallest(replicas.get(service.name, ())) or self._known.get(id))
        }
        asleep = {id: size for id, size in self._known.items() if services[id].is_asleep}
        self.saved = {services[id].name: size for id, size in asleep.items()}
        stored = self._stored
        if all(math.isclose(asleep[id], stored.get(id, 0), rel_tol=_TOLERANCE) for id in asleep):
            return
        FIGURES.put(self._store, self._known)
        self._stored = self._known


def _smallest(replicas: Sequence[ReplicaReading]) -> int:
    sizes = (each.sample.memory for each in replicas if each.sample and each.age_s is not None)
    return min(sizes, default=0)
