"""A function's call queue, and its limits. Pure.

The queue is FIFO within three priority classes: calls that were queued before (here or at a
previous router), new calls, and background calls. Background calls are also ordered by their own
priority. All operations are O(1), except for passing background calls.

All queues share one memory budget, and each may use only as many bytes as are still free. So a
single long queue takes at most half of the budget, and other queues always have space. (These are
the dynamic queue length thresholds of Choudhury and Hahne, with a factor of 1.)
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from itertools import islice, takewhile
from typing import NamedTuple

from funker.protocol.errors import QueueFull


class Limits(NamedTuple):
    """The router's limits on queueing and body size."""

    #: Maximum queued calls per function.
    queue: int = 16_384
    #: Maximum open calls per caller.
    caller: int = 16_384
    #: Maximum total size of all queued calls.
    queued_bytes: int = 256 << 20
    #: Maximum number of functions with queued calls before the first catalogue arrives.
    names: int = 16_384
    #: Maximum body size in bytes.
    body: int = 256 << 20


class Budget:
    """The memory budget that all queues share, in bytes."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.used = 0


class Queue[Item]:
    """An ordered queue of items with ids. `limit` bounds their number, and `budget` their size."""

    def __init__(self, *, limit: int, budget: Budget) -> None:
        self._limit = limit
        self._budget = budget
        self._returned: OrderedDict[str, tuple[Item, int]] = OrderedDict()
        self._new: OrderedDict[str, tuple[Item, int]] = OrderedDict()
        self._background: OrderedDict[str, tuple[Item, int]] = OrderedDict()
        # The priorities of the background items, except 0.
        self._priorities: dict[str, int] = {}
        self.size = 0
        self.served = 0

    def __len__(self) -> int:
        return len(self._returned) + len(self._new) + len(self._background)

    @property
    def background_count(self) -> int:
        return len(self._background)

    def foreground(self) -> Iterator[Item]:
        """Yield the items in order, except background items."""
        for item, _ in (*self._returned.values(), *self._new.values()):
            yield item

    def __contains__(self, id: str) -> bool:
        return id in self._returned or id in self._new or id in self._background

    def push(
        self, id: str, item: Item, size: int, *, returned: bool = False, background: bool = False
    ) -> None:
        """Append an item to its priority class: returned, new or background, in that order.

        Raises `QueueFull`, whose message names the limit.
        """
        if len(self) >= self._limit:
            raise QueueFull(
                f"{len(self)} calls are waiting, which is the limit",
                hint="reduce the call rate, add replicas (`funker scale`), or raise "
                "FUNKER_QUEUE_LIMIT of the router",
            )
        available = self._budget.limit - self._budget.used
        if self.size + size > available:
            raise QueueFull(
                f"the queued calls would need {_mib(self.size + size)}, but only {_mib(available)} "
                f"of {_mib(self._budget.limit)} for all functions are free",
                hint="reduce the call rate, send smaller bodies, add replicas (`funker scale`), "
                "or raise FUNKER_QUEUE_BYTES of the router",
            )
        self._priority_class(returned=returned, background=background)[id] = (item, size)
        self._account(size)

    def push_back(
        self, id: str, item: Item, size: int, *, returned: bool = False, background: bool = False
    ) -> None:
        """Append an item that was already admitted elsewhere, ignoring the limits."""
        self._priority_class(returned=returned, background=background)[id] = (item, size)
        self._account(size)

    def push_front(self, id: str, item: Item, size: int, *, background: bool = False) -> None:
        """Put an item back at the head, ignoring the limits."""
        items = self._priority_class(returned=True, background=background)
        items[id] = (item, size)
        items.move_to_end(id, last=False)
        self._account(size)

    def first(self) -> Item | None:
        items = self._returned or self._new or self._background
        return next(iter(items.values()))[0] if items else None

    def first_background(self) -> Item | None:
        return next(iter(self._background.values()))[0] if self._background else None

    def prioritize(self, id: str, priority: int) -> None:
        """Move the background item that was appended last before those with a lower priority."""
        priorities = self._priorities
        if priority:
            priorities[id] = priority
        if priorities:
            earlier = islice(reversed(self._background), 1, None)
            passed = [*takewhile(lambda other: priorities.get(other, 0) < priority, earlier)]
            for other in reversed(passed):
                self._background.move_to_end(other)

    def pop(self) -> Item | None:
        items = self._returned or self._new or self._background
        if not items:
            return None
        id, (item, size) = items.popitem(last=False)
        if self._priorities:
            self._priorities.pop(id, None)
        self.served += 1
        self._account(-size)
        return item

    def remove(self, id: str) -> bool:
        """Remove an item from anywhere in the queue. Return False if it isn't queued."""
        classes = (self._returned, self._new, self._background)
        entry = next((items.pop(id) for items in classes if id in items), None)
        if entry is None:
            return False
        self._priorities.pop(id, None)
        self._account(-entry[1])
        return True

    def take(self, id: str) -> bool:
        """Remove an item to serve it out of order. Return False if it isn't queued."""
        was_queued = self.remove(id)
        if was_queued:
            self.served += 1
        return was_queued

    def _priority_class(
        self, *, returned: bool, background: bool
    ) -> OrderedDict[str, tuple[Item, int]]:
        if background:
            return self._background
        return self._returned if returned else self._new

    def _account(self, size: int) -> None:
        self.size += size
        self._budget.used += size


def _mib(size: int) -> str:
    return f"{size / (1 << 20):.3g} MiB"
