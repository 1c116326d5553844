"""Runs a controller for a single command, in a temporary state directory.

Of the user's background controller, it gets only copies of the secrets that its functions name.
Nothing is left behind even if the command is killed: the agent cleans up when the command's end of
a pipe closes.
"""

from __future__ import annotations

import contextlib
import os
import socket
import tempfile
import threading
from collections.abc import Iterator, Mapping
from pathlib import Path

from funker.backends.errors import ControllerFailed, MissingResource
from funker.backends.local import function_secrets, paths
from funker.backends.local.backend import Local
from funker.backends.local.install import lifecycle
from funker.backends.local.install.saved_settings import OFF, UpOptions
from funker.backends.local.process import remove_tree
from funker.backends.local.state import StateDirectory

#: The gateway takes the first free one of these ports. They leave 8080 to `funker up`.
DEFAULT_PORTS = range(8090, 8190)


class TemporaryController:
    def __init__(self, state: StateDirectory, environ: Mapping[str, str]) -> None:
        #: Environment variables that point other programs at this controller.
        self.variables = {"FUNKER_STATE_DIR": str(state.root)}
        # The user's own key belongs to another router.
        self.backend = Local({**environ, **self.variables, "FUNKER_KEY_FILE": ""})
        self.state = state
        self._user_state = StateDirectory.of(environ)
        self._secrets_lock = threading.Lock()
        self._kill_calls = False

    def provide_secret(self, name: str) -> None:
        """Copy a secret from the user's state directory, unless this controller has one already.

        Raises `MissingResource`. Thread-safe.
        """
        with self._secrets_lock:
            if name in function_secrets.list_names(self.state):
                return
            if (value := function_secrets.read(self._user_state, name)) is None:
                raise MissingResource(
                    f"there is no secret {name} on this machine",
                    hint=f"Create it: `funker --backend local secret create {name} FILE`.",
                )
            function_secrets.put(self.state, name, value, replace=False)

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
def temporary_controller(
    environ: Mapping[str, str], *, http: str = OFF, is_http_required: bool = False
) -> Iterator[TemporaryController]:
    """Run a controller until the context exits.

    The gateway listens at `http`. It takes a default port if `http` is empty, or is in use and not
    required. Raises `StateUnusable`, `ControllerFailed` or `SpecError`.
    """
    root = Path(tempfile.mkdtemp(prefix=paths.TEMPORARY_PREFIX))
    state = StateDirectory(root)
    reader, writer = os.pipe()
    try:
        controller = TemporaryController(state, environ)
        try:
            if http == OFF:
                lifecycle.up(state, environ=environ, parent=reader)
            else:
                _up_with_gateway(state, environ, reader, http, is_required=is_http_required)
            yield controller
        finally:
            controller.stop(state)
    finally:
        remove_tree(root)
        os.close(reader)
        os.close(writer)


def _up_with_gateway(
    state: StateDirectory, environ: Mapping[str, str], parent: int, http: str, *, is_required: bool
) -> None:
    # HTTPS is for the background controller, which may hold its ports.
    environ = {name: value for name, value in environ.items() if name != "FUNKER_HTTPS"}
    candidates = [http] if http else []
    candidates += [] if http and is_required else map(str, DEFAULT_PORTS)
    for candidate in candidates:
        options = UpOptions.temporary(candidate, environ)
        # Probe first, because functions learn the address from the agent's first start.
        if not (problem := _bind_error(options.address)):
            try:
                lifecycle.up(state, environ=environ, options=options, parent=parent)
            except ControllerFailed:
                if not (problem := _bind_error(options.address)):  # else someone was faster
                    raise
            else:
                return
    raise ControllerFailed(
        f"can't listen at {options.address}: {problem}", hint="Choose another port with `--http`."
    )


def _bind_error(address: str) -> str:
    """Return why nothing can listen at HOST:PORT, or an empty string."""
    host, _, port = address.rpartition(":")
    family = socket.AF_INET6 if host.startswith("[") else socket.AF_INET
    try:
        socket.create_server((host.strip("[]"), int(port)), family=family).close()
    except OSError as error:
        return os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)
    return ""
