"""Periodically returns freed memory to the operating system, in processes that forward streams.

glibc releases only the top of its heap, so a single live chunk there pins everything below it.
After 200 streams of 1 MiB, a replica held 300 MB of unused memory. Allocating chunks outside the
heap would also work, but forwarding them would take 50% longer.
"""

from __future__ import annotations

import threading
import time

#: Interval between `malloc_trim` calls. Releasing 300 MB takes 50 ms.
TRIM_INTERVAL_S = 5.0


def start_trimming() -> None:
    """Start a daemon thread that calls `malloc_trim` periodically.

    The thread exits at once if the C library isn't glibc.
    """
    threading.Thread(target=_run, name="funker-memory", daemon=True).start()


def _run() -> None:
    import ctypes  # takes 10 ms, so it is imported in the background thread

    libc = ctypes.CDLL(None)
    while hasattr(libc, "malloc_trim"):
        time.sleep(TRIM_INTERVAL_S)
        libc.malloc_trim(0)
