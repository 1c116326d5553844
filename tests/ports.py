"""Allocates free ports for test servers. Parallel tests never get the same port.

A replica that restarts frees its port for a moment. Nothing else takes the port meanwhile:

- The kernel doesn't, because all ports are below its ephemeral port range.
- Other test processes, of this run or another, don't, because each has locked its own port block.
- Other tests in the same process don't, because a port is reused only after all others.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import socket
from collections.abc import Iterator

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
        # An abstract socket's name is shared by all users, as the ports are.
        with socket.socket(socket.AF_UNIX) as lock, contextlib.suppress(OSError):
            lock.bind(f"\0funker-test-ports-{number}")
            lock.detach()  # keeps it open
            return number
    raise AssertionError(f"more than {BLOCKS} processes run tests")
