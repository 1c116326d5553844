"""When a disk counts as nearly full."""

from __future__ import annotations

import pytest

from funker.telemetry.disk_space import DiskSpace

GIB = 2**30


@pytest.mark.parametrize(
    ("space", "begins", "continues"),
    [
        (DiskSpace(0, 40 * GIB), True, True),
        (DiskSpace(3 * GIB, 40 * GIB), True, True),
        (DiskSpace(5 * GIB, 40 * GIB), False, True),
        (DiskSpace(7 * GIB, 40 * GIB), False, False),
        (DiskSpace(9 * GIB, 2000 * GIB), True, True),
        (DiskSpace(100 * GIB, 2000 * GIB), False, False),
        (DiskSpace(30 * GIB, 40 * GIB, free_inodes=4, total_inodes=100), True, True),
        (DiskSpace(30 * GIB, 40 * GIB, free_inodes=6, total_inodes=100), False, True),
        (DiskSpace(0, 0), False, False),  # a file system that reports no size
    ],
)
def test_the_nearly_full_threshold_has_hysteresis(
    space: DiskSpace, begins: bool, continues: bool
) -> None:
    assert space.is_nearly_full(was_nearly_full=False) == begins
    assert space.is_nearly_full(was_nearly_full=True) == continues
