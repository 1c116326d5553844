"""Signals readiness to a container's health check.

Swarm stops the old replica once the new task is running or, if there is a health check, once the
new container is healthy. The health check therefore determines how long the old version serves.

Once the handler has loaded, the replica binds an abstract Unix socket. The socket carries no data,
but a shell command can see it in /proc/net/unix.
"""

from __future__ import annotations

import contextlib
import os
import socket

#: An abstract socket is scoped to the container's network namespace and needs no writable path.
_SOCKET_NAME = "funker-ready"
_REQUIRED_PROGRAMS = ("/bin/sh", "/bin/grep", "/bin/sleep")
#: Exits with 0 once the handler has loaded. The command polls in a loop because the engine takes
#: far longer to start a health check than one poll takes.
COMMAND = f"until grep -q @{_SOCKET_NAME} /proc/net/unix; do sleep 0.2; done"


def command() -> str:
    """Return the health check's shell command, or "" if this container can't run it."""
    return COMMAND if all(os.access(program, os.X_OK) for program in _REQUIRED_PROGRAMS) else ""


def bind_socket() -> socket.socket | None:
    """Bind and return the socket, which must stay open. None if another replica has bound it."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    with contextlib.suppress(OSError):
        sock.bind(f"\0{_SOCKET_NAME}")
        return sock
    sock.close()
    return None
