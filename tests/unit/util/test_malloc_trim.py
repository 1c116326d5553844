"""Processes return freed memory to the system."""

from __future__ import annotations

import platform
import subprocess
import sys

import pytest

#: Frees 100 MB in blocks of the heap, of which the last one stays.
CODE = """
import os, time
from funker.util import malloc_trim

def megabytes():
    with open("/proc/self/statm") as file:
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20

blocks = [b"x" * 64 * size for size in [1024] * 1600]
last = blocks.pop()
del blocks
before = megabytes()
malloc_trim.TRIM_INTERVAL_S = 0.01
malloc_trim.start_trimming()
deadline = time.monotonic() + 30
while megabytes() > before - 90 and time.monotonic() < deadline:
    time.sleep(0.01)
print(before, megabytes())
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="others keep nothing")
def test_freed_memory_below_used_memory_is_returned() -> None:
    process = subprocess.run(
        [sys.executable, "-c", CODE], capture_output=True, text=True, check=True
    )
    before_mb, after_mb = map(int, process.stdout.split())
    assert before_mb >= 100
    assert after_mb <= before_mb - 90
