"""A replica's connection to its parent process: one end of a stream socket.

FUNKER_LIFELINE holds the descriptor. EOF means that the parent is gone, and is treated like
SIGTERM: an idle replica exits, and a busy one first finishes its call and holds the outcome for the
caller. The replica sends lines of JSON:

    {"worker": pid}     sent first: the worker, which leads a process group
    {"state": "idle"}   the replica is ready
    {"state": "failed", "message": …, "traceback": …, "killed": …}   the handler can't be loaded
    {"crash": how}      a process has crashed after it was ready

FUNKER_CANDIDATE=1 marks a replica of a new version while an older version is still serving. A load
failure is then reported only to the parent, since the function still works for callers.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Mapping


class ParentPipe:
    """The replica's end of the connection. `fd` becomes readable when the parent's end closes."""

    def __init__(self, fd: int, *, candidate: bool) -> None:
        self.fd = fd
        self.candidate = candidate
        os.set_blocking(fd, False)  # a slow reader must not delay calls

    def send(self, fields: dict[str, object]) -> None:
        line = json.dumps(fields).encode() + b"\n"
        with contextlib.suppress(OSError):  # the parent is gone, which polling `fd` detects
            os.write(self.fd, line)


def open_parent_pipe(environ: Mapping[str, str]) -> ParentPipe | None:
    """Return the connection that FUNKER_LIFELINE names, or None if there is none."""
    try:
        fd = int(environ["FUNKER_LIFELINE"])
        os.fstat(fd)
    except (KeyError, ValueError, OSError):
        return None
    return ParentPipe(fd, candidate=environ.get("FUNKER_CANDIDATE") == "1")
