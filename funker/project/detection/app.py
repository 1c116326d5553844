"""A recognized app, and what all kinds of apps share. Pure."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping
from typing import Any, NamedTuple

#: The text of an app's files, by path. Iterating yields at least those at the top level.
Files = Mapping[str, str]

#: The port of servers that read the variable `PORT`.
DEFAULT_PORT = 8000

_PORT_VARIABLE = re.compile(r"\$PORT\b|\$\{PORT\}")
#: Matches a line that means the same without a shell.
_is_plain = re.compile(r"(?!\w+=|exec |\. )[\w@%+=:,./ -]+").fullmatch


class App(NamedTuple):
    #: What was found, to follow "NAME is": `a Django app`.
    description: str
    #: The settings of its web server, by the fields of funker.yaml. Empty if it has only workers.
    settings: Mapping[str, Any]
    #: The settings of its workers, by process type.
    workers: Mapping[str, Mapping[str, Any]] = {}
    warnings: tuple[str, ...] = ()
    #: Whether a deploy works without these settings. Then only `funker init` uses them.
    is_optional: bool = False
    #: The lines of the Procfile that the settings come from, by process type.
    processes: Mapping[str, str] = {}
    #: The process types of the Procfile that don't start, because they aren't known workers.
    not_started: tuple[str, ...] = ()


def as_command(line: str) -> str:
    """Return the `command` that runs a shell line. It has no shell unless it needs one."""
    return line if _is_plain(_PORT_VARIABLE.sub("0", line)) else shlex.join(["sh", "-c", line])


def server(line: str) -> dict[str, Any]:
    """Return the settings of a web server that this shell line starts."""
    return {"command": as_command(line), "port": port_in(line) or DEFAULT_PORT}


def port_in(line: str) -> int | None:
    """Return the fixed port in a server's command line, if there is one."""
    match = re.search(
        r"(?:--(?:server\.)?port[= ]|(?<!\S)-p |(?<!\w)PORT=|(?:--bind[= ]|(?<!\S)-b ?)\S*:"
        r"|runserver (?:\S*:)?|http\.server )([1-9]\d{1,4})\b",
        line,
    )
    return int(match[1]) if match else None


def json_value(text: str, *path: str) -> Any:
    """Return the value at a path in JSON objects, or None. The build reports invalid JSON."""
    try:
        value = json.loads(text)
    except ValueError, RecursionError:
        return None
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def json_text(text: str, *path: str) -> str:
    """Return the string at a path in JSON objects, or ""."""
    value = json_value(text, *path)
    return value.strip() if isinstance(value, str) else ""
