"""Health check for images without a shell. Exits once this container's replica is ready.

Waits for the abstract Unix socket of `funker_runtime.health`. Runs with the relocatable Python.
"""

from __future__ import annotations

import time
from pathlib import Path

if __name__ == "__main__":
    while "@funker-ready" not in Path("/proc/net/unix").read_text():
        time.sleep(0.2)
