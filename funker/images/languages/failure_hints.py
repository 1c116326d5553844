"""The causes and remedies of common build failures, by the output of the failed step. Pure."""

from __future__ import annotations

import re

_ON_THIS_MACHINE = "For the local backend, install them on this machine."
#: The first pattern that matches applies.
_HINTS = {
    r"apt-get: (command )?not found": (
        "The base image must be based on Debian or Ubuntu, and one like Alpine isn't. Use "
        "`--base python:3.15-slim`, or for a web app, your own Dockerfile."
    ),
    r"pg_config executable not found|libpq-fe\.h": (
        "psycopg2 is compiled during its installation. Require a recent psycopg2-binary, or list "
        f"build-essential and libpq-dev in packages.txt. {_ON_THIS_MACHINE}"
    ),
    r"MYSQLCLIENT_CFLAGS|mysql_config:? not found": (
        "mysqlclient is compiled during its installation. List build-essential, pkg-config and "
        f"default-libmysqlclient-dev in packages.txt. {_ON_THIS_MACHINE}"
    ),
    r"(cc|\+\+)' failed: No such file|No such file or directory: '\S*(cc|\+\+)'|not found: make"
    r"|\b(g?cc|g\+\+)[:`] not found|Unknown compiler|\.h: No such file": (
        "A package has no binary for this platform, and needs a compiler and headers. Use a newer "
        "version of it, or list build-essential and its libraries in packages.txt. "
        f"{_ON_THIS_MACHINE}"
    ),
    r"(?i)requires? a different python|so no package would be installed on Python \d": (
        "The packages may need another Python. Name it in `requires-python` of pyproject.toml, or "
        "on a swarm with `--base`. For the local backend, install it, too."
    ),
}


def hint_for(output: str) -> str:
    return next((hint for pattern, hint in _HINTS.items() if re.search(pattern, output)), "")
