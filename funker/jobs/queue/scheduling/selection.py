"""Decides which due jobs to start. Pure.

- Each function has its own limit, which follows its capacity. Functions share only memory.
- No more start than the function's rate allows, whatever their priority.
- A function's jobs start in queue order: by priority, then by due time.
- If some of a function's calls wait at the router, a job with a higher priority is sent beyond the
  limit. The router puts it first.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence

from funker.jobs.queue.scheduling.rates import Allowance
from funker.jobs.queue.store import DueJob, Job
from funker.telemetry.job_backlog import JobCapacity

#: Limit on the total size of the inputs in flight. A single larger input is still accepted.
MAX_IN_FLIGHT_BYTES = 256 * 1024 * 1024
#: The part of that which only functions without a job in flight may use.
RESERVED_BYTES = MAX_IN_FLIGHT_BYTES // 2
#: An input up to this size takes about as much memory as its call, and never waits for memory.
SMALL_INPUT_BYTES = 16 * 1024
#: Maximum number of a function's jobs that are sent beyond its limit because of their priority.
MAX_OVERTAKING = 64
#: Maximum number of a function's jobs to start in one transaction.
MAX_STARTS = 256


class Selection:
    """One round of starting jobs. Functions without a known capacity get none."""

    def __init__(
        self,
        capacities: Mapping[str, JobCapacity],
        in_flight: Sequence[Job],
        allowances: Mapping[str, Allowance] | None = None,
    ) -> None:
        self.capacities = capacities
        self._in_flight = in_flight
        self.allowances = allowances or {}
        # The priorities of each function's jobs in flight.
        self._priorities: dict[str, list[int]] = {}
        self._bytes = 0
        for job in in_flight:
            self._add(job.function, job.priority, len(job.body))

    def rates(self) -> dict[str, str]:
        """Return the rates of the functions that have one."""
        return {name: each.rate for name, each in self.capacities.items() if each.rate}

    def with_allowances(self, allowances: Mapping[str, Allowance]) -> Selection:
        return Selection(self.capacities, self._in_flight, allowances)

    def _allowed(self, function: str) -> int:
        return self.allowances[function].starts if function in self.allowances else sys.maxsize

    def room(self, function: str) -> int:
        """Return how many more of a function's jobs may start, whatever their priority."""
        free = self._capacity(function).limit - len(self._priorities.get(function, ()))
        return max(0, min(free, self._allowed(function)))

    def candidates(self, function: str) -> int:
        """Return how many jobs to read from the head of a function's queue."""
        # One more than can start shows whether a backlog remains, and may overtake.
        return min(self.room(function), MAX_STARTS) + 1

    def choose(self, heads: Mapping[str, Sequence[DueJob]]) -> list[str]:
        """Return the IDs of the jobs to start, given the head of each function's queue."""
        # A copy, because a transaction may be repeated.
        return self.with_allowances(self.allowances)._fill(heads)

    def _fill(self, heads: Mapping[str, Sequence[DueJob]]) -> list[str]:
        ids = []
        # Memory goes to the functions with the fewest jobs in flight, then to the oldest job.
        for function in sorted(
            (function for function, due in heads.items() if due),
            key=lambda name: (len(self._priorities.get(name, ())), heads[name][0].due_at),
        ):
            for job in heads[function][: self._allowed(function)]:
                if not ((self.room(function) or self._may_overtake(job)) and self._fits(job)):
                    break
                self._add(function, job.priority, job.size)
                ids.append(job.id)
        return ids

    def _may_overtake(self, job: DueJob) -> bool:
        capacity = self._capacity(job.function)
        priorities = self._priorities.get(job.function, ())
        if not capacity.slots < len(priorities) < capacity.limit + MAX_OVERTAKING:
            return False
        ahead = sum(priority >= job.priority for priority in priorities)
        return ahead < max(1, capacity.limit)

    def _fits(self, job: DueJob) -> bool:
        if job.size <= SMALL_INPUT_BYTES or not self._bytes:
            return True
        reserved = RESERVED_BYTES if job.function in self._priorities else 0
        return self._bytes + job.size <= MAX_IN_FLIGHT_BYTES - reserved

    def _capacity(self, function: str) -> JobCapacity:
        return self.capacities.get(function, JobCapacity())

    def _add(self, function: str, priority: int, size: int) -> None:
        self._priorities.setdefault(function, []).append(priority)
        if size > SMALL_INPUT_BYTES:
            self._bytes += size
