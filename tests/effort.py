"""Sets the number of random cases and combinations of an in-process test. The seeds are fixed.

The release job `in-process` runs more cases, and so does `FUNKER_TESTS=release scripts/test unit`.
"""

from __future__ import annotations

import itertools
import os
from collections.abc import Iterable
from typing import Any


def by_tier[T](usual: T, *, release: T) -> T:
    """Return the value for the tier that is running."""
    return release if os.environ.get("FUNKER_TESTS") == "release" else usual


def case_count(number: int) -> int:
    """Return the number for a release, and a tenth for other runs."""
    return by_tier(max(1, number // 10), release=number)


def combinations(*axes: Iterable[Any]) -> list[tuple[Any, ...]]:
    """Return the cross product for a release. For other runs, each value occurs at least once."""
    lists = [[*axis] for axis in axes]
    count = max(map(len, lists))
    diagonal = [tuple(values[index % len(values)] for values in lists) for index in range(count)]
    return by_tier(diagonal, release=[*itertools.product(*lists)])
