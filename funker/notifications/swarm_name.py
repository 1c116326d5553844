"""The name by which notifications identify their swarm."""

from __future__ import annotations

import socket
from collections.abc import Mapping

from funker.telemetry.function_conditions import one_line

#: The variables with the name, by priority: `funker up --notify-name`, and the node's host name.
VARIABLES = ("FUNKER_NOTIFY_NAME", "FUNKER_NODE")
#: Longer names are truncated, so that they leave room for the message.
MAX_NAME_CHARS = 64


def read(environ: Mapping[str, str]) -> str:
    names = (one_line(environ.get(variable, "")) for variable in VARIABLES)
    return (next(filter(None, names), "") or socket.gethostname())[:MAX_NAME_CHARS]
