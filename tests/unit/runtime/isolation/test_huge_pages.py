"""Which memory ranges can be collapsed into huge pages."""

from __future__ import annotations

import pytest

from funker_runtime.isolation.huge_pages import HUGE_PAGE_SIZE, collapsible_ranges

MB = 1024 * 1024


def mapped(start: int, end: int, used: int, *, attributes: str = "rw-p 00000000 00:00 0") -> str:
    return (
        f"{start:x}-{end:x} {attributes}\n"
        f"Size:           {(end - start) // 1024:8} kB\nKernelPageSize:        4 kB\n"
        f"Rss:            {used // 1024:8} kB\nPss:                   0 kB\nVmFlags: rd wr mr\n"
    )


def test_full_ranges_are_joined_between_boundaries_of_huge_pages():
    start = 0x7F0000000000 + MB
    assert collapsible_ranges(mapped(start, start + 6 * MB, 6 * MB)) == [
        (start + MB, 2 * HUGE_PAGE_SIZE)
    ]


@pytest.mark.parametrize(
    "smaps",
    [
        pytest.param(mapped(MB, 3 * MB, 2 * MB), id="no whole huge page"),
        pytest.param(mapped(0, 8 * MB, 5 * MB), id="a third isn't used"),
        pytest.param(mapped(0, 8 * MB, 8 * MB, attributes="r--p 00000000 00:00 0"), id="read only"),
        pytest.param(mapped(0, 8 * MB, 8 * MB, attributes="rw-s 00000000 00:01 7 /x"), id="shared"),
        pytest.param(
            mapped(0, 8 * MB, 8 * MB, attributes="rw-p 00000000 fe:00 7 /x"), id="a file's"
        ),
    ],
)
def test_other_memory_is_left_alone(smaps):
    assert collapsible_ranges(smaps) == []


def test_each_range_is_judged_by_its_own_use():
    heap = mapped(0, 4 * MB, 4 * MB, attributes="rw-p 00000000 00:00 0       [heap]")
    unused = mapped(8 * MB, 16 * MB, 0)
    assert collapsible_ranges(heap + unused + mapped(16 * MB, 18 * MB, 2 * MB)) == [
        (0, 4 * MB),
        (16 * MB, 2 * MB),
    ]
