"""Stops the local controllers that an interrupted pytest leaves behind.

Their agents are daemons, and pytest kills its workers before their fixtures have cleaned up.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import signal
from collections.abc import Iterator
from pathlib import Path

#: Every process of one run inherits this variable, with a value that no other run has.
#: Fixtures drop variables that begin with FUNKER_.
MARKER = "TEST_RUN_TOKEN"
AGENT = b"funker.backends.local.agent"


@contextlib.contextmanager
def controllers_stopped() -> Iterator[dict[str, str]]:
    """Yield variables for the tests. Afterwards, stop the agents that have inherited them."""
    token = secrets.token_hex(8)
    try:
        yield {MARKER: token}
    finally:
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # the process has ended, or is another user's
                if _is_agent_with(f"{MARKER}={token}".encode(), process):
                    os.kill(int(process.name), signal.SIGTERM)


def _is_agent_with(variable: bytes, process: Path) -> bool:
    if AGENT not in (process / "cmdline").read_bytes().split(b"\0"):
        return False
    return variable in (process / "environ").read_bytes().split(b"\0")
