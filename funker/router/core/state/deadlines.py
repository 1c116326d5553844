"""A single timer heap for all of the router's deadlines. Pure.

Most calls finish before their deadline, so cancellation is lazy and O(1): the entry stays in the
heap and is skipped later. The heap is rebuilt when cancelled entries outnumber live ones.
"""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Hashable, Iterator

#: Extra cancelled entries to tolerate, so that a small heap isn't rebuilt constantly.
REBUILD_SLACK_ENTRIES = 1024


class Deadlines[Item: Hashable]:
    """At most one deadline for each item. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        #: Nothing is due before this time.
        self.next_at = float("inf")
        self._due: dict[Item, float] = {}
        # The sequence number in the middle keeps entries with equal times in insertion order.
        self._heap: list[tuple[float, int, Item]] = []
        self._numbers = itertools.count()

    def __contains__(self, item: Item) -> bool:
        return item in self._due

    def set(self, item: Item, at: float) -> None:
        self._due[item] = at
        heapq.heappush(self._heap, (at, next(self._numbers), item))
        if len(self._heap) > 2 * len(self._due) + REBUILD_SLACK_ENTRIES:
            self._heap = [(at, next(self._numbers), item) for item, at in self._due.items()]
            heapq.heapify(self._heap)
        self.next_at = self._heap[0][0]

    def cancel(self, item: Item) -> None:
        self._due.pop(item, None)

    def pop_due(self, now: float) -> Iterator[Item]:
        """Remove and yield the items whose deadline has passed."""
        while self._heap and self._heap[0][0] <= now:
            at, _, item = heapq.heappop(self._heap)
            if self._due.get(item) == at:
                del self._due[item]
                yield item
        self.next_at = self._heap[0][0] if self._heap else float("inf")
