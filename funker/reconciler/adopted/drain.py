"""Drains the tasks that a scale-down will stop, before the replica count is written. Pure.

The swarm chooses these tasks, mostly predictably. Where it may choose any of several, all are
drained. If the prediction is wrong, a task still has the 2 s between the swarm's decision and its
signal.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from funker.backends.models import AdoptedTask

#: The limit for draining, unless `funker.timeout` sets one. A WebSocket may never end.
DEFAULT_DRAIN_TIMEOUT_S = 300.0
#: How long drained tasks stay out of service after the write, for the swarm to mark them.
MARKING_TIMEOUT_S = 5.0
#: The swarm orders slots with Go's `sort.Sort`, which is stable only up to this many.
MAX_STABLY_SORTED_SLOTS = 12


def tasks_to_stop(tasks: Sequence[AdoptedTask], replicas: int) -> frozenset[str]:
    """Return the IDs of the tasks that the swarm may stop when it scales down to `replicas`.

    It sorts the slots, running ones first, and numbers them on each node. It keeps those with the
    lowest numbers, which balances the nodes. Among slots with the same number, it keeps the first
    ones, or with many slots, any.
    """
    slots: defaultdict[int, list[AdoptedTask]] = defaultdict(list)
    for task in tasks:
        if task.is_wanted:
            slots[task.slot].append(task)
    on_node: Counter[str] = Counter()
    ranks: dict[int, float] = {}
    for slot in sorted(slots, key=lambda slot: (not _is_running(slots[slot]), slot)):
        first, *others = slots[slot]
        if others or not first.node:
            ranks[slot] = float("inf")
        else:
            on_node[first.node] += 1
            ranks[slot] = on_node[first.node]
    surplus = sorted(ranks, key=ranks.__getitem__)[replicas:]
    if surplus and len(slots) > MAX_STABLY_SORTED_SLOTS:
        lowest_rank = ranks[surplus[0]]
        surplus = [slot for slot, rank in ranks.items() if rank >= lowest_rank]
    return frozenset(task.id for slot in surplus for task in slots[slot])


def _is_running(slot: Sequence[AdoptedTask]) -> bool:
    return any(task.state == "running" for task in slot)


@dataclass(slots=True)
class Drain:
    """A scale-down in progress. Times are seconds on a monotonic clock."""

    tasks: frozenset[str]
    deadline: float
    #: Whether the router has been told about these tasks.
    is_announced: bool = False
    #: When the replica count was written.
    written_at: float | None = None
