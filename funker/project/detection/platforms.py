"""Names the settings in fly.toml and render.yaml that Funker ignores, with its own for each."""

from __future__ import annotations

import os
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from funker.project.yaml_document import Document
from funker.protocol.errors import FunkerError
from funker.spec.parse.text_files import MAX_SETTINGS_BYTES, read_text

#: For each file, the keys that each setting of Funker replaces.
_EQUIVALENTS = {
    "fly.toml": {
        "`release_command`": "release_command",
        "`mounts`": "mounts",
        "`env`": "env",
        "`command`, and a function with `worker: true` for each other process": "processes",
        "`command`": "cmd entrypoint",
        "`port`": "internal_port",
        "`image`": "image",
        "`dockerfile`": "dockerfile",
        "`build_args`": "args",
        "`target`": "build-target",
        "`health_path`": "checks http_checks",
        "a function with `static`": "statics",
        "`configs` or `secrets`": "files",
        "`resources`": "vm",
        "`scale`": "min_machines_running auto_stop_machines auto_start_machines",
        "`slots`": "concurrency",
        "`stop_timeout`": "kill_timeout",
    },
    "render.yaml": {
        "`release_command`": "preDeployCommand",
        "`build_command`": "buildCommand",
        "`command`": "startCommand dockerCommand",
        "`mounts`": "disk",
        "`env` or `secrets`": "envVars envVarGroups",
        "`source`": "rootDir dockerContext",
        "`image`": "image",
        "`dockerfile`": "dockerfilePath",
        "`health_path`": "healthCheckPath",
        "`static`": "staticPublishPath",
        "`static_fallback`": "routes",
        "`http_host`": "domains",
        "`allow_ips`": "ipAllowList",
        "`replicas` or `scale`": "numInstances scaling",
        "`triggers.schedule`": "schedule",
        "another function, with its `command` and `worker: true`": "type=worker",
        "a database that you run yourself": "databases type=redis type=keyvalue",
    },
}
#: Keys whose tables have further settings.
_SECTIONS = (
    "build",
    "deploy",
    "environments",
    "experimental",
    "http_service",
    "projects",
    "services",
)
#: Keys that mean nothing outside of their platform.
_PLATFORM_KEYS = ("app", "name", "plan", "primary_region", "region", "runtime", "type")


def ignored_settings(directory: Path) -> Iterator[str]:
    """Yield a warning for each platform's file in the directory. It quotes only names."""
    for name, table in _EQUIVALENTS.items():
        if not (file := directory / name).is_file():
            continue
        if (keys := _keys_of(file)) is None:
            yield f"{file} can't be read, and none of its settings apply"
            continue
        if (directory / "Dockerfile").is_file():  # detection reads the port
            keys.pop("internal_port", None)
        equivalents = {key: setting for setting, names in table.items() for key in names.split()}
        lines = [f"{key}: use {equivalents[key]}" for key in keys if key in equivalents]
        others = [
            key
            for key in keys
            if key not in equivalents and key.partition("=")[0] not in _PLATFORM_KEYS
        ]
        if others:
            lines.append(f"no setting for: {', '.join(others)}")
        services = [str(name) for key in keys if key.startswith("type=") for name in keys[key]]
        if len(services) > 1:
            lines.append(f"check that each of its services runs: {', '.join(services)}")
        if lines:
            yield "\n  ".join([f"these settings of {file} don't apply. In funker.yaml:", *lines])


def files_with_workers(directory: Path) -> Iterator[Path]:
    """Yield the platforms' files that run a process beside the web server."""
    for file in filter(os.path.isfile, (directory / name for name in _EQUIVALENTS)):
        keys = _keys_of(file) or {}
        groups = keys.get("processes", ())
        if "type=worker" in keys or any(
            isinstance(table, Mapping) and len(table) > 1 for table in groups
        ):
            yield file


def _keys_of(file: Path) -> dict[str, list[Any]] | None:
    """Return the values of each key, or None if the file can't be read."""
    keys: dict[str, list[Any]] = {}
    try:
        text = read_text(file, limit=MAX_SETTINGS_BYTES)
        is_toml = file.suffix == ".toml"
        for key, value in _items(
            tomllib.loads(text) if is_toml else Document(file, text=text).content
        ):
            keys.setdefault(key, []).append(value)
    except FunkerError, ValueError, RecursionError:
        return None
    return keys


def _items(content: Any) -> Iterator[tuple[str, Any]]:
    """Yield the keys that have a value, also those in sections. A `type` has its service's name."""
    for table in content if isinstance(content, list) else [content]:
        for key, value in table.items() if isinstance(table, Mapping) else ():
            is_reference = key == "processes" and isinstance(value, list)
            if key in _SECTIONS:
                yield from _items(value)
            elif key == "type":
                yield f"type={value}", table.get("name", value)
            elif value and not is_reference:
                yield str(key), value
