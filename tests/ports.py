"""Allocates free ports for test servers. Parallel tests never get the same port.

A replica that restarts frees its port for a moment. Nothing else takes the port meanwhile:

- The kernel doesn't, because all ports are below its ephemeral port range.
- Other test processes, of this run or another, don't, because each has locked its own port block.
- Other tests in the same process don't, because a port is reused only after all others.
"""

from __future__ import annotations

import fcntl
import functools
import itertools
import os
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

_FIRST, _BLOCK, BLOCKS = 17_000, 950, 16


def free_port() -> int:
    """Return a free port of 127.0.0.1."""
    for port in _ports():
        with socket.socket() as sock:
            try:
                sock.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port
    raise AssertionError


@functools.cache
def _ports() -> Iterator[int]:
    first = _FIRST + _free_block() * _BLOCK
    return itertools.cycle(range(first, first + _BLOCK))


def _free_block() -> int:
    """Lock a block for as long as this process runs, and return its number."""
    for number in range(BLOCKS):
        path = Path(tempfile.gettempdir(), f"funker-test-ports-{os.getuid()}-{number}")
        lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
        else:
            return number
    raise AssertionError(f"more than {BLOCKS} processes run tests")
