"""Finds a test's processes, orphans included."""

from __future__ import annotations

import contextlib
import io
import os
import select
import signal
import time

from funker.util import linux_calls
from tests.waiting import SHORT_TIMEOUT_S

#: The environment variable that marks a test's processes and their descendants.
TOKEN = "FUNKER_TEST_TOKEN"


def is_gone(pid: int, within: float = SHORT_TIMEOUT_S) -> bool:
    """Wait up to `within` seconds for the end of any process, and return whether it has ended."""
    try:
        fd = linux_calls.pidfd_open(pid)
    except ProcessLookupError:
        return True
    try:
        return bool(select.select([fd], [], [], within)[0])
    finally:
        os.close(fd)


def keep_terminating(pid: int) -> None:
    """Send SIGTERM again and again until the process has ended, to hit each step of its end."""
    deadline = time.monotonic() + SHORT_TIMEOUT_S
    with contextlib.suppress(ProcessLookupError), io.FileIO(linux_calls.pidfd_open(pid)) as process:
        while not select.select([process], [], [], 0)[0]:
            assert time.monotonic() < deadline, f"process {pid} doesn't end"
            linux_calls.pidfd_send_signal(process.fileno(), signal.SIGTERM)


def processes_with_token(token: str) -> list[int]:
    """Return the processes with this token in their environment."""
    return processes_with(f"{TOKEN}={token}\0".encode())


def processes_with(needle: bytes) -> list[int]:
    """Return all other running processes with this text in their environment."""
    # Most tests end with this search. `pathlib` would take three times as long.
    others = {int(name) for name in os.listdir("/proc") if name.isdecimal()} - {os.getpid()}  # noqa: PTH208
    return [pid for pid in sorted(others) if needle in _environ(pid)]


def _environ(pid: int) -> bytes:
    try:
        with io.FileIO(f"/proc/{pid}/environ") as file:
            return file.readall()
    except OSError:  # the process has ended, or belongs to another user
        return b""
