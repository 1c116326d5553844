"""Request counts and latencies by path. Pure.

Clients choose paths, so their number has to be bounded. Paths that differ only in ids are grouped,
and only the paths with the most errors, the highest latency or the most requests are kept. Counts
of other paths are dropped, so all counts are lower bounds.
"""

from __future__ import annotations

import functools
import heapq
import re
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

#: Number of paths that are kept for each of the three rankings.
TOP_PATHS = 8
#: When there are more paths than this, all but the top ones are dropped.
MAX_TRACKED_PATHS = 200

#: Matches a path segment that is a number, or has at least 16 characters and a digit, such as a
#: UUID, a hash or a token. Names with an extension don't match.
_ID_SEGMENT = re.compile(r"(?<=/)(?:\d+|(?=[-\w]*\d)[-\w]{16,})(?=/|\Z)", re.ASCII)


class PathCounts(NamedTuple):
    """The requests with one method and path pattern. Stored as a JSON array."""

    calls: int = 0
    errors: int = 0
    total_ms: int = 0

    @property
    def mean_ms(self) -> float:
        return self.total_ms / self.calls if self.calls else 0.0


@functools.lru_cache(1024)
def path_pattern(path: str) -> str:
    """Replace the ids in a path: `/orders/42/pay` becomes `/orders/:id/pay`."""
    return _ID_SEGMENT.sub(":id", path)


def endpoint_of(method: str, path: str) -> str:
    """Return the key under which a request is counted, such as `GET /orders/:id`."""
    return f"{method} {path_pattern(path)}"


class PathStats:
    """Sums `PathCounts` by endpoint, in bounded memory."""

    def __init__(self) -> None:
        self._counts: dict[str, PathCounts] = {}

    def add(self, endpoint: str, calls: int, errors: int, total_ms: int) -> None:
        old = self._counts.get(endpoint)
        if old is None:
            old = PathCounts()
            if len(self._counts) >= MAX_TRACKED_PATHS:
                self._counts = self.top()
        self._counts[endpoint] = PathCounts(
            old.calls + calls, old.errors + errors, old.total_ms + total_ms
        )

    def merge(self, counts: Mapping[str, Iterable[int]]) -> None:
        for endpoint, values in counts.items():
            self.add(endpoint, *values)

    def top(self) -> dict[str, PathCounts]:
        """Return the endpoints that lead in errors, latency or requests."""
        return self.most_failing() | self.slowest() | self._ranked(lambda counts: counts.calls)

    def most_failing(self) -> dict[str, PathCounts]:
        return self._ranked(lambda counts: counts.errors)

    def slowest(self) -> dict[str, PathCounts]:
        return self._ranked(lambda counts: counts.mean_ms)

    def _ranked(self, score: Callable[[PathCounts], float]) -> dict[str, PathCounts]:
        leaders = heapq.nlargest(TOP_PATHS, self._counts.items(), key=lambda item: score(item[1]))
        return {endpoint: counts for endpoint, counts in leaders if score(counts)}
