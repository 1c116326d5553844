"""Sets the number of random cases of an in-process test. The seeds are fixed.

The release job `in-process` runs more cases, and so does `FUNKER_TESTS=release scripts/test unit`.
"""

from __future__ import annotations

import os


def by_tier[T](usual: T, *, release: T) -> T:
    """Return the value for the tier that is running."""
    return release if os.environ.get("FUNKER_TESTS") == "release" else usual


def case_count(number: int) -> int:
    """Return the number for a release, and a tenth for other runs."""
    return by_tier(max(1, number // 10), release=number)
