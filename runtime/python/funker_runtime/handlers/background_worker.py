"""Runs a background worker (`--worker`): a program that keeps running, and gets no calls."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from typing import Any, NoReturn

from funker.protocol.defaults import RUN_ONCE_VARIABLE
from funker_runtime.handlers.continuous_program import ContinuousProgram

#: How long a worker must run to count as started. It has no other way to say that it is ready, and
#: this covers the imports of a usual app.
STARTUP_S = 3.0


class NotCallable(Exception):
    """Raised for each call to a background worker."""


class BackgroundWorker(ContinuousProgram):
    """If the program exits, the shared process exits with it, and both are started again.

    With `RUN_ONCE_VARIABLE`, the replica stays idle instead once the program has succeeded.
    """

    def load(self) -> None:
        if not self._is_loaded and self.wait_for(seconds=STARTUP_S) and not self._has_finished():
            self.mirror_exit()
        self._is_loaded = True

    def wait(self, link: socket.socket) -> None:
        if self._exit_fd in self.wait_for(link.fileno()):
            if not self._has_finished():
                self.mirror_exit()
            print("funker: the task has finished, and isn't started again", flush=True)
            link.recv(1, socket.MSG_PEEK)

    def _has_finished(self) -> bool:
        """Whether the program, which has exited, was a task that has succeeded."""
        result = os.waitid(os.P_PID, self._pid, os.WEXITED | os.WNOWAIT)
        return bool(os.environ.get(RUN_ONCE_VARIABLE) and result and result.si_status == 0)

    def handle(self, _call: Mapping[str, Any], _body: bytes) -> NoReturn:
        raise NotCallable(
            "this is a background worker, which gets no calls. To run its command for each call, "
            "deploy it without `--worker`"
        )
