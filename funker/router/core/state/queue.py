"""A function's waiting calls: first in, first out, and how many may wait. Pure.

Calls that have waited before, here or under an earlier router, come before new calls. Calls that go
on without their caller come last. All operations are O(1).

All queues share the memory for waiting calls fairly: one queue may use as many bytes as are still
free. So a single long queue takes half of the memory, and other queues always find room. (These are
the dynamic queue length thresholds of Choudhury and Hahne, with a factor of 1.)
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from typing import Generic, NamedTuple, TypeVar

from funker.protocol.errors import QueueFull

Item = TypeVar("Item")


class Limits(NamedTuple):
    """How much may wait, and how large a body may be.

    `queue` and `caller` are calls for one function and of one caller, `queued_bytes` and `body` are
    bytes. `names` is the number of functions that may have waiting calls before the first
    catalogue.
    """

    queue: int = 16_384
    caller: int = 16_384
    queued_bytes: int = 256 << 20
    names: int = 16_384
    body: int = 256 << 20


class Budget:
    """The bytes of waiting calls in all queues."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.used = 0


class Queue(Generic[Item]):
    """Waiting items by id, in order. `limit` bounds the items, `budget` bounds the bytes."""

    def __init__(self, *, limit: int, budget: Budget) -> None:
        self._limit = limit
        self._budget = budget
        self._returned: OrderedDict[str, tuple[Item, int]] = OrderedDict()
        self._new: OrderedDict[str, tuple[Item, int]] = OrderedDict()
        self._patient: OrderedDict[str, tuple[Item, int]] = OrderedDict()
        self.size = 0
        self.served = 0

    def __len__(self) -> int:
        return len(self._returned) + len(self._new) + len(self._patient)

    def awaited(self) -> Iterator[Item]:
        """Yield the items in order, without patient ones."""
        for item, _ in (*self._returned.values(), *self._new.values()):
            yield item

    def __contains__(self, id: str) -> bool:
        return id in self._returned or id in self._new or id in self._patient

    def push(
        self, id: str, item: Item, size: int, *, returned: bool = False, patient: bool = False
    ) -> None:
        """Add an item at the end of its class: returned items first, then new, then patient ones.

        Raises `QueueFull`, whose message names the limit.
        """
        if len(self) >= self._limit:
            raise QueueFull(
                f"{len(self)} calls are waiting, which is the limit",
                hint="call more slowly, add replicas (`funker scale`), or raise "
                "FUNKER_QUEUE_LIMIT of the router",
            )
        left = self._budget.limit - self._budget.used
        if self.size + size > left:
            raise QueueFull(
                f"the waiting calls would have {_mib(self.size + size)}, but only {_mib(left)} "
                f"of {_mib(self._budget.limit)} for all functions are free",
                hint="call more slowly, send less with each call, add replicas (`funker scale`), "
                "or raise FUNKER_QUEUE_BYTES of the router",
            )
        self._line(returned=returned, patient=patient)[id] = (item, size)
        self._account(size)

    def push_back(
        self, id: str, item: Item, size: int, *, returned: bool = False, patient: bool = False
    ) -> None:
        """Add an item that has waited elsewhere, in spite of the limits."""
        self._line(returned=returned, patient=patient)[id] = (item, size)
        self._account(size)

    def push_front(self, id: str, item: Item, size: int, *, patient: bool = False) -> None:
        """Put an item back at the head, in spite of the limits."""
        line = self._line(returned=True, patient=patient)
        line[id] = (item, size)
        line.move_to_end(id, last=False)
        self._account(size)

    def first(self) -> Item | None:
        items = self._returned or self._new or self._patient
        return next(iter(items.values()))[0] if items else None

    def pop(self) -> Item | None:
        items = self._returned or self._new or self._patient
        if not items:
            return None
        _, (item, size) = items.popitem(last=False)
        self.served += 1
        self._account(-size)
        return item

    def remove(self, id: str) -> bool:
        """Remove an item from anywhere in the queue. Return False for a missing item."""
        lines = (self._returned, self._new, self._patient)
        found = next((line.pop(id) for line in lines if id in line), None)
        if found is None:
            return False
        self._account(-found[1])
        return True

    def take(self, id: str) -> bool:
        """Remove an item to serve it out of turn. Return False for a missing item."""
        is_here = self.remove(id)
        self.served += is_here
        return is_here

    def _line(self, *, returned: bool, patient: bool) -> OrderedDict[str, tuple[Item, int]]:
        if patient:
            return self._patient
        return self._returned if returned else self._new

    def _account(self, size: int) -> None:
        self.size += size
        self._budget.used += size


def _mib(size: int) -> str:
    return f"{size / (1 << 20):.3g} MiB"
