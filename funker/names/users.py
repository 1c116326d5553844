"""Names the user of this process, for the records of their changes."""

from __future__ import annotations

import getpass
import os
import socket


def user_at_host() -> str:
    """Return a name like `ann@laptop`."""
    try:
        user = getpass.getuser()
    except KeyError, OSError:  # a container's UID may have no passwd entry
        user = str(os.getuid())
    return f"{user}@{socket.gethostname()}"
