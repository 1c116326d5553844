"""Ends when this container's replica has loaded: a health check for images without a shell.

The socket is that of `funker_runtime.health`. Runs with the relocated Python.
"""

from __future__ import annotations

import time
from pathlib import Path

if __name__ == "__main__":
    while "@funker-ready" not in Path("/proc/net/unix").read_text():
        time.sleep(0.2)
