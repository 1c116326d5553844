"""Collapses memory into transparent huge pages, which makes a process cheaper to fork.

A fork copies one page table entry per page, and the child's exit tears them down again. With 60 MB
in a handler's module, a call took 13 ms without huge pages and 5 ms with them. Copy-on-write still
copies single small pages.
"""

from __future__ import annotations

import re

from funker_runtime import linux

#: The size of a huge page on systems with 4 KiB pages, in bytes.
HUGE_PAGE_SIZE = 2 * 1024 * 1024
#: A mapping is worth collapsing only if at least this fraction of it is resident.
MIN_RESIDENT_FRACTION = 0.9

#: The madvise(2) advice that collapses a range into huge pages synchronously (Linux 6.1).
_MADV_COLLAPSE = 25

#: Matches a private, writable, anonymous mapping. Captures its start, end and RSS in kB.
_MAPPING = re.compile(
    r"^([0-9a-f]+)-([0-9a-f]+) rw-p \S+ \S+ 0 *(?:\[heap\])?\n(?:.*\n)*?Rss: +([0-9]+) kB",
    re.MULTILINE,
)


def collapse_pages() -> None:
    """Collapse this process's densely used mappings. Does nothing before Linux 6.1."""
    try:
        with open("/proc/self/smaps") as file:
            ranges = collapsible_ranges(file.read())
    except OSError:
        return
    for start, length in ranges:
        linux.prepare_c_call("madvise", start, length, _MADV_COLLAPSE)()


def collapsible_ranges(smaps: str) -> list[tuple[int, int]]:
    """Return the start and length of each range worth collapsing, given /proc/PID/smaps."""
    ranges = []
    for start_hex, end_hex, rss_kb in _MAPPING.findall(smaps):
        start = int(start_hex, 16)
        end = int(end_hex, 16)
        aligned_start = -(-start // HUGE_PAGE_SIZE) * HUGE_PAGE_SIZE
        length = end // HUGE_PAGE_SIZE * HUGE_PAGE_SIZE - aligned_start
        if length > 0 and int(rss_kb) * 1024 >= MIN_RESIDENT_FRACTION * (end - start):
            ranges.append((aligned_start, length))
    return ranges
