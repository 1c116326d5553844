"""Joins memory into huge pages, which makes a process cheap to fork.

A fork copies an entry for each page of memory, and the end of the new process removes the entries.
With 60 MB in a handler's module, a call took 13 ms, and 5 ms with huge pages. Written pages are
still copied one by one.
"""

from __future__ import annotations

import re

from funker_runtime import linux

#: Bytes of a huge page, if a page has 4 KiB.
HUGE = 2 * 1024 * 1024
#: The share of a range in use from which joining pays.
FULL = 0.9

_MADV_COLLAPSE = 25

#: A writable, private range without a file: start and end, and the kB in use.
_range = re.compile(
    r"^([0-9a-f]+)-([0-9a-f]+) rw-p \S+ \S+ 0 *(?:\[heap\])?\n(?:.*\n)*?Rss: +([0-9]+) kB",
    re.MULTILINE,
)


def join_pages() -> None:
    """Do nothing on Linux before 6.1."""
    try:
        with open("/proc/self/smaps") as file:
            found = joinable(file.read())
    except OSError:
        return
    for start, length in found:
        linux.prepared("madvise", start, length, _MADV_COLLAPSE)()


def joinable(smaps: str) -> list[tuple[int, int]]:
    """Return start and length of each range to join, given /proc/PID/smaps."""
    found = []
    for first, last, used in _range.findall(smaps):
        start = int(first, 16)
        end = int(last, 16)
        inner = -(-start // HUGE) * HUGE
        length = end // HUGE * HUGE - inner
        if length > 0 and int(used) * 1024 >= FULL * (end - start):
            found.append((inner, length))
    return found
