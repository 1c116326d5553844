"""Runs a controller for a single command, in a temporary state directory.

It shares nothing with the user's background controller. Nothing is left behind even if the command
is killed: the agent cleans up when the command's end of a pipe closes.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from funker.backends.local.backend import Local
from funker.backends.local.control_plane import lifecycle
from funker.backends.local.process import remove_tree
from funker.backends.local.state import StateDirectory


class TemporaryController:
    def __init__(self, state: StateDirectory, environ: Mapping[str, str]) -> None:
        #: Environment variables that point other programs at this controller.
        self.variables = {"FUNKER_STATE_DIR": str(state.root)}
        # The user's own key belongs to another router.
        self.backend = Local({**environ, **self.variables, "FUNKER_KEY_FILE": ""})
        self._kill_calls = False

    def skip_drain(self) -> None:
        """Make `stop` kill in-flight calls instead of waiting for them."""
        self._kill_calls = True

    def stop(self, state: StateDirectory) -> None:
        """Shut the controller down gracefully. Ctrl-C kills in-flight calls."""
        if self._kill_calls:
            lifecycle.begin_shutdown(state)
        try:
            lifecycle.down(state)
        except KeyboardInterrupt:
            lifecycle.down(state)


@contextlib.contextmanager
def temporary_controller(environ: Mapping[str, str]) -> Iterator[TemporaryController]:
    """Run a controller until the context exits. Raises `StateUnusable` or `ControllerFailed`."""
    root = Path(tempfile.mkdtemp(prefix="funker-"))
    state = StateDirectory(root)
    reader, writer = os.pipe()
    try:
        controller = TemporaryController(state, environ)
        try:
            lifecycle.up(state, environ=environ, parent=reader)
            yield controller
        finally:
            controller.stop(state)
    finally:
        remove_tree(root)
        os.close(reader)
        os.close(writer)
