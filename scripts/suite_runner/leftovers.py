"""Stops the local controllers and the labs that an interrupted pytest leaves behind.

They are daemons, and pytest kills its workers before their fixtures have cleaned up.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import signal
from collections.abc import Iterator
from pathlib import Path

import workspace

#: Every process of one run inherits this variable, with a value that no other run has.
#: Fixtures drop variables that begin with FUNKER_.
MARKER = "TEST_RUN_TOKEN"
AGENT = "funker.backends.local.agent"


@contextlib.contextmanager
def stopped_afterwards() -> Iterator[dict[str, str]]:
    """Yield variables for the tests. Afterwards, stop the daemons that have inherited them."""
    token = secrets.token_hex(8)
    try:
        yield {MARKER: token}
    finally:
        labs = set()
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # the process has ended, or is another user's
                variables = dict(entry.partition("=")[::2] for entry in _read(process / "environ"))
                if variables.get(MARKER) != token:
                    continue
                command = _read(process / "cmdline")
                if AGENT in command:
                    os.kill(int(process.name), signal.SIGTERM)
                # Only labs that a test has started: other runs may share the script's own lab.
                elif command[0] == "dockerd" and "PYTEST_CURRENT_TEST" in variables:
                    labs.add(variables.get("FUNKER_LAB_DIR", ""))
        for lab in filter(None, labs):
            workspace.child(str(workspace.SCRIPTS / "lab"), "down", env={"FUNKER_LAB_DIR": lab})


def _read(file: Path) -> list[str]:
    return os.fsdecode(file.read_bytes()).split("\0")
