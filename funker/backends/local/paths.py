"""Paths of the local controller. Fast to import, because every command checks for a controller.

FUNKER_STATE_DIR  the local backend's directory for functions, keys and jobs
                  (`$XDG_STATE_HOME/funker`, else `~/.local/state/funker`)
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Mapping

#: Name prefixes of the processes that finish in-flight requests after their agent is killed.
GATEWAY = "gateway"
CADDY = "caddy"
#: Name prefix of a temporary controller's state directory.
TEMPORARY_PREFIX = "funker-"
#: Maximum length of a Unix socket's path on macOS. Linux allows 107 bytes.
MAX_SOCKET_PATH_BYTES = 103
#: Length of the longest socket file name, including the slash.
_MAX_SOCKET_NAME_BYTES = len("/replica-0123456789ab")


def root(environ: Mapping[str, str]) -> str:
    """Return the state directory: FUNKER_STATE_DIR, or the user's default by the XDG rules."""
    if directory := environ.get("FUNKER_STATE_DIR"):
        return os.path.abspath(directory)  # noqa: PTH100 - importing pathlib takes as long as the rest
    return f"{xdg_home(environ, 'XDG_STATE_HOME', '.local/state')}/funker"


def xdg_home(environ: Mapping[str, str], variable: str, default: str) -> str:
    """Return an XDG base directory. Relative paths are ignored, as the specification requires."""
    home = environ.get(variable) or ""
    if home.startswith("/"):
        return home
    return f"{environ.get('HOME') or os.path.expanduser('~')}/{default}"  # noqa: PTH111


def sockets(root: str) -> str:
    """Return the socket directory: in the state directory, or in /tmp if that path is too long.

    Local replicas use Unix sockets, because any user of the machine could connect to a TCP port.
    """
    preferred = f"{root}/sockets"
    if len(os.fsencode(preferred)) + _MAX_SOCKET_NAME_BYTES <= MAX_SOCKET_PATH_BYTES:
        return preferred
    root_hash = hashlib.sha256(os.fsencode(root)).hexdigest()[:12]
    return f"/tmp/funker-{os.getuid()}-{root_hash}"  # noqa: S108 - the agent checks the owner


def agent_socket(root: str) -> str:
    return f"{sockets(root)}/agent"


def router_endpoint(root: str) -> str:
    return f"ipc://{sockets(root)}/router"


def router_key(root: str) -> str:
    return f"{root}/router-key"


def functions(root: str) -> str:
    return f"{root}/functions"
