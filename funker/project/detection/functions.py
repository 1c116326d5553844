"""The functions of a detected app: their names, their settings, and how they are reported."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from funker.project.detection.app import App
from funker.spec.parse.values import MAX_NAME_CHARS, similar_name
from funker.spec.settings_table import HTTP_FIELDS, SETTINGS

#: The settings that detection may give.
DETECTED_FIELDS = (
    "build_command",
    "command",
    "port",
    "release_command",
    "static",
    "static_fallback",
    "sticky",
    "worker",
)
#: The settings that the workers of a Procfile don't share with its web server.
WEB_SERVER_FIELDS = (
    HTTP_FIELDS
    | {
        row.field.partition(".")[0]
        for row in SETTINGS.values()
        if row.group in ("Scaling", "Schedules and events", "MCP tools")
        or row.option in ("release_command", "isolation", "slots")
    }
    | {"checks"}
)


def functions_of(name: str, app: App) -> dict[str, Mapping[str, Any]]:
    """Return the settings of each function, by name. The first one has the app's name."""
    processes = {"web": app.settings, **app.workers} if app.settings else app.workers
    functions: dict[str, Mapping[str, Any]] = {}
    for process, settings in processes.items():
        functions[worker_name(name, process) if functions else name] = settings
    return functions


def worker_name(name: str, process: str) -> str:
    return similar_name(f"{name[: MAX_NAME_CHARS - len(process) - 1]}-{process}")


def describe(name: str, app: App) -> Iterator[str]:
    """Yield the lines that tell the user what was found."""
    for function, settings in functions_of(name, app).items():
        yield f"{function} is {app.description if function == name else f'a worker of {name}'}:"
        for field, value in settings.items():
            yield f"  {field}: {'true' if value is True else value}"
    for process in app.not_started:
        yield (
            f"`{process}` of the Procfile doesn't start. If it should keep running, rename it to "
            f"`{process}_worker`, or list it in funker.yaml with `worker: true`"
        )
