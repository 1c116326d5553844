"""Sets the number of cases that a test runs in each test tier.

`scripts/test` and `scripts/test full` run a few cases, and `scripts/test release` runs more. The
seeds are fixed in all tiers. To run a test only in that tier, mark it `release`.
"""

from __future__ import annotations

import os
from typing import TypeVar

T = TypeVar("T")


def by_tier(usual: T, *, release: T) -> T:
    """Return the value for the tier that is running."""
    return release if os.environ.get("FUNKER_TESTS") == "release" else usual


def case_count(number: int) -> int:
    """Return the number for a release, and a tenth for other runs."""
    return by_tier(max(1, number // 10), release=number)


def pause(seconds: float) -> float:
    """Return the seconds between two calls of a load. For a release, loads don't pause."""
    return by_tier(seconds, release=0.0)
