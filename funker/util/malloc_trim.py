"""Returns freed memory to the system, in processes that pass streams on.

glibc only returns the end of its heap, and a single part of a stream there keeps everything before
it: after 200 streams of 1 MiB, a replica held 300 MB of unused memory. Allocating parts outside the
heap would help too, but passing them on would take half as long again.
"""

from __future__ import annotations

import threading
import time

#: Seconds between two times. Returning 300 MB takes 50 ms.
PAUSE_S = 5.0


def give_back() -> None:
    """Start a thread that returns freed memory for as long as the process lives.

    Only glibc needs this.
    """
    threading.Thread(target=_run, name="funker-memory", daemon=True).start()


def _run() -> None:
    import ctypes  # takes 10 ms, so not in the caller's thread

    libc = ctypes.CDLL(None)
    while hasattr(libc, "malloc_trim"):
        time.sleep(PAUSE_S)
        libc.malloc_trim(0)
