"""Parses a Procfile. Pure."""

from __future__ import annotations

import re

from funker.project.detection.app import json_value
from funker.protocol.errors import FunkerError

_PROCESS = re.compile(r"([\w-]+)\s*:\s*(\S.*)", re.ASCII)
#: Matches the usual names of process types that keep running.
_is_worker_type = re.compile(
    r".*(worker|consumer|scheduler)\d*|worker[-_].*|(celery[-_]?)?beat"
    r"|bot|celeryd?|clock|queue|resque|sidekiq|workers"
).fullmatch
#: Matches the commands of known job queues.
_starts_worker = re.compile(
    r"\b(celery\b.* (worker|beat)|rq ?worker|dramatiq|huey_consumer|run_huey|qcluster|db_worker"
    r"|process_tasks|sidekiq|(jobs|queue|resque):work)(?!\S)(?!.* --(burst|once))"
).search


class ProcfileError(FunkerError):
    """Raised for an invalid Procfile. The message starts with `Procfile:LINE`."""

    exit_code = 2


def keeps_running(process: str, line: str, app_json: str) -> bool:
    """Whether a process type is clearly a worker. The formation in app.json has precedence."""
    formation = json_value(app_json, "formation")
    for name, scale in formation.items() if isinstance(formation, dict) else ():
        if name.lower() == process and isinstance(scale, dict):
            return bool(scale.get("quantity", 1))
    return bool(_is_worker_type(process) or _starts_worker(line))


def parse_procfile(text: str) -> dict[str, str]:
    """Return the shell line of each process type. Raises `ProcfileError`."""
    processes: dict[str, str] = {}
    for number, line in enumerate(map(str.strip, text.splitlines()), start=1):
        if not line or line.startswith("#"):
            continue
        where = f"Procfile:{number}"
        # A shell doesn't split words at a no-break space, and nobody can see why.
        if odd := next((char for char in line if not char.isprintable() and char != "\t"), None):
            raise ProcfileError(
                f"{where}: the line has the invisible character U+{ord(odd):04X}",
                hint="Remove it, and save the file as UTF-8.",
            )
        match = _PROCESS.fullmatch(line)
        if match is None or line.endswith("\\"):
            raise ProcfileError(
                f"{where}: expected a process type and its command, on one line",
                hint="Write it like `web: gunicorn app:app`.",
            )
        process = match[1].lower()
        if process in processes:
            raise ProcfileError(f"{where}: `{process}` is defined twice", hint="Remove one line.")
        processes[process] = match[2]
    return processes
