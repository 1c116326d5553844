"""Functions with streamed results and request bodies."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import BinaryIO


async def ticks(count: int, pause: float) -> AsyncIterator[str]:
    """Yield lines with the time of their creation, in nanoseconds."""
    for _ in range(count):
        yield f"{time.time_ns()}\n"
        if pause:
            await asyncio.sleep(pause)


def file(path: str) -> BinaryIO:
    return Path(path).open("rb")


def size(file: BinaryIO) -> int:
    read = 0
    while data := file.read(1 << 16):
        read += len(data)
    return read
