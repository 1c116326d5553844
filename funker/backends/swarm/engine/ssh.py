"""An SSH tunnel to an engine: a local socket that runs one `ssh` process per connection.

Each process runs `docker system dial-stdio` on the host. docker-py's own SSH transport needs
paramiko even to run the ssh command, starts a new process for each request, and reads in blocks
that a stream of small messages never fills. Here the accepted socket is the stdin and stdout of the
ssh process, so everything that works on an engine's socket works over SSH: keep-alive, attach and
half-close.
"""

from __future__ import annotations

import contextlib
import shlex
import shutil
import socket
import subprocess
import tempfile
import threading
from pathlib import Path
from urllib.parse import urlsplit

from funker.backends.errors import EngineUnavailable

#: ssh's `ConnectTimeout`, the same as in the Docker CLI.
_CONNECT_TIMEOUT_S = 30
#: How long to wait for an ssh process that has lost its connection to print its error and exit.
_EXIT_TIMEOUT_S = 2.0


def arguments(url: str) -> list[str]:
    """Return the ssh command for `ssh://[user@]host[:port][/path/of/docker.sock]`."""
    parsed = urlsplit(url)
    try:
        port = parsed.port
    except ValueError:
        port = -1
    if not parsed.hostname or parsed.password or port == -1 or parsed.query:
        raise EngineUnavailable(
            f"{url} isn't an ssh address",
            hint="Write ssh://USER@HOST or ssh://USER@HOST:PORT; ssh handles authentication.",
        )
    command = ["ssh", "-o", f"ConnectTimeout={_CONNECT_TIMEOUT_S}", "-T"]
    if parsed.username:
        command += ["-l", parsed.username]
    if port:
        command += ["-p", str(port)]
    remote = "docker system dial-stdio"
    if parsed.path.strip("/"):
        remote = f"docker --host {shlex.quote('unix://' + parsed.path)} system dial-stdio"
    return [*command, "--", parsed.hostname, remote]


class Tunnel:
    """Forwards connections from the local socket at `address` to the engine, until `close`."""

    def __init__(self, url: str) -> None:
        self._command = arguments(url)
        if shutil.which("ssh") is None:
            raise EngineUnavailable(
                f"can't reach {url} without an ssh command", hint="Install an OpenSSH client."
            )
        # The directory is private to this user, because the socket gives access to the engine.
        self._directory = tempfile.TemporaryDirectory(prefix="funker-ssh-")
        path = Path(self._directory.name) / "docker.sock"
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._listener.bind(str(path))
        self._listener.listen()
        self.address = f"unix://{path}"
        self._threads: list[threading.Thread] = []
        self._processes: set[subprocess.Popen[bytes]] = set()
        self._error = ""
        self._closed = False
        threading.Thread(target=self._accept, name="funker-ssh", daemon=True).start()

    def last_error(self) -> str:
        """Return the stderr of the last ssh process that failed."""
        for thread in self._threads[-1:]:
            thread.join(_EXIT_TIMEOUT_S)
        return self._error

    def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        # On Linux, closing alone wouldn't wake the thread in accept(). On macOS it does, and
        # shutting down a listening socket fails with ENOTCONN.
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        for process in list(self._processes):
            process.terminate()
        for thread in self._threads:
            thread.join(_EXIT_TIMEOUT_S)
        self._directory.cleanup()

    def _accept(self) -> None:
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return  # closed
            thread = threading.Thread(target=self._forward, args=(connection,), daemon=True)
            self._threads = [other for other in self._threads if other.is_alive()] + [thread]
            thread.start()

    def _forward(self, connection: socket.socket) -> None:
        with connection:
            process = subprocess.Popen(
                self._command,
                stdin=connection.fileno(),
                stdout=connection.fileno(),
                stderr=subprocess.PIPE,
                # Ctrl-C must reach only this process, which then cancels its calls. Also, without a
                # controlling terminal ssh can't prompt for a password.
                start_new_session=True,
            )
        self._processes.add(process)
        if self._closed:
            process.terminate()
        _, error = process.communicate()
        self._processes.discard(process)
        if process.returncode != 0 and not self._closed:
            self._error = error.decode(errors="replace").strip()
