"""The hook of `breakpoint()` under `funker run`: pdb on the terminal of that command.

The command listens at `FUNKER_DEBUGGER`, and sends its stdin and stderr with the source's path.
"""

from __future__ import annotations

import functools
import os
import pdb  # noqa: T100
import socket
import sys
from typing import Any, TextIO

_MAX_PATH_BYTES = 4096


@functools.cache
def _connect() -> tuple[TextIO, TextIO, str]:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(os.environ["FUNKER_DEBUGGER"])
        source, (stdin, stderr), _, _ = socket.recv_fds(connection, _MAX_PATH_BYTES, 2)
    return os.fdopen(stdin), os.fdopen(stderr, "w", buffering=1), os.fsdecode(source)


class _Debugger(pdb.Pdb):
    def __init__(self) -> None:
        stdin, stderr, self._source = _connect()
        super().__init__(stdin=stdin, stdout=stderr, nosigint=True)

    def format_stack_entry(self, *arguments: Any, **options: Any) -> str:
        copy = os.environ["FUNKER_SOURCE"] + ("/handler.py" if self._source.endswith(".py") else "")
        return super().format_stack_entry(*arguments, **options).replace(copy, self._source, 1)


def set_trace(*, header: str = "") -> None:
    debugger = _Debugger()
    if header:
        debugger.message(header)
    debugger.set_trace(sys._getframe(1))
