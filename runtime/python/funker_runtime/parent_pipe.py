"""A replica's connection to the process that started it: one end of a stream socket.

FUNKER_LIFELINE is the descriptor. If the other end closes, the starting process is gone: an idle
replica exits, a busy one finishes and holds the answer first, as after SIGTERM. The replica sends
lines of JSON:

    {"worker": pid}     first: the worker, which leads a process group
    {"state": "idle"}   the replica is ready
    {"state": "failed", "message": …, "traceback": …, "killed": …}   the handler can't be loaded
    {"crash": how}      a process has crashed after it was ready

FUNKER_CANDIDATE=1 marks the replica of a new version while an older version still serves. A failure
is then only for the starting process: to callers, the function works.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Mapping


class Lifeline:
    """`fd` becomes readable when the other end closes."""

    def __init__(self, fd: int, *, candidate: bool) -> None:
        self.fd = fd
        self.candidate = candidate
        os.set_blocking(fd, False)  # a slow reader must not delay calls

    def says(self, fields: dict[str, object]) -> None:
        line = json.dumps(fields).encode() + b"\n"
        with contextlib.suppress(OSError):  # other end closed: `fd` reports this, too
            os.write(self.fd, line)


def lifeline(environ: Mapping[str, str]) -> Lifeline | None:
    """Return the connection from the environment, if any."""
    try:
        fd = int(environ["FUNKER_LIFELINE"])
        os.fstat(fd)
    except (KeyError, ValueError, OSError):
        return None
    return Lifeline(fd, candidate=environ.get("FUNKER_CANDIDATE") == "1")
