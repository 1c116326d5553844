"""Combines the floors from all sources: the highest counts. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from funker.reconciler.autoscaling.recommender import NO_FLOOR, Floor


class FloorCombiner:
    def __init__(self) -> None:
        #: The names that had a floor the last time. The autoscaler keeps it until it is reset.
        self._raised: set[str] = set()

    def forget(self, name: str) -> None:
        self._raised.discard(name)

    def combine(
        self, adopted: Iterable[tuple[str, Floor]], *sources: Mapping[str, Floor]
    ) -> Iterator[tuple[str, Floor]]:
        """Yield the floors of adopted services, raised where needed, and then all others.

        `adopted` is consumed one at a time, because a companion's floor depends on the decisions
        for the services before it.
        """
        highest = {
            name: max(source.get(name, NO_FLOOR) for source in sources)
            for name in sorted(self._raised.union(*sources))
        }
        self._raised = {name for name, floor in highest.items() if floor.replicas}
        for name, floor in adopted:
            yield name, max(floor, highest.pop(name, NO_FLOOR))
        yield from highest.items()
