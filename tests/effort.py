"""How many random cases a test run tries.

`scripts/test` tries the same few cases each time. `scripts/test release` tries ten times as many,
and new cases each time.
"""

from __future__ import annotations

import os

import pytest

#: Whether `scripts/test release` runs the tests.
IS_RELEASE = os.environ.get("FUNKER_TESTS") == "release"


def tries(number: int) -> int:
    """Return the number for a release, and a tenth for other runs."""
    return number if IS_RELEASE else max(1, number // 10)


def pause(seconds: float) -> float:
    """Return the seconds between two calls of a load. For a release, loads don't pause."""
    return 0.0 if IS_RELEASE else seconds


def in_release(*values: object) -> object:
    """Return a test's parameter for releases only."""
    return pytest.param(*values, marks=pytest.mark.release)
