"""Collects the values that reach a function's processes, from its settings and its source."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import PurePosixPath

from funker.cli.foreground.data_access import Value, opaque, values_in_command
from funker.images.files.copy_warnings import looks_secret
from funker.images.source.reader import Source
from funker.project.reader import DesiredFunction
from funker.protocol.errors import FunkerError
from funker.spec import Config, FunctionConfig, Secret
from funker.spec.parse.build_options import parse_build_arg
from funker.spec.parse.dotenv import parse_dotenv
from funker.spec.parse.masking import hidden_values
from funker_runtime.storage import kept_copies

#: Matches the migration commands of common frameworks.
_migrates = re.compile(
    r"\b(migrate|migration:run|alembic upgrade|db[ :](upgrade|push|prepare))\b"
).search


def startup_commands(config: FunctionConfig) -> dict[str, str]:
    """Describe the unattended commands without which a function can't start, by field."""
    fields = ("build_command", "command") if config.port else ("build_command",)
    commands = {
        field: f"the migration in `{field}`"
        for field in fields
        if _migrates(getattr(config, field) or "")
    }
    return commands | ({"command": "the worker process"} if config.worker else {})


def in_settings(function: DesiredFunction) -> Iterator[Value]:
    """Yield the variables, secrets and configs, and the values in the commands."""
    config = function.config
    for name, text in config.env.items():
        if name != kept_copies.VARIABLE:
            yield Value(name, text.strip("\"' \n"), name, is_sensitive=False)
    yield from (_content(function, "secret", secret) for secret in config.secrets)
    yield from (_content(function, "config", file) for file in config.configs)
    for field in ("release_command", *startup_commands(config)):
        origin = f"a value in `{field}`"
        yield from values_in_command(getattr(config, field) or "", origin)
        yield from (Value(origin, text) for text in hidden_values(function.settings.get(field)))


def _content(function: DesiredFunction, kind: str, file: Secret | Config) -> Value:
    value = opaque(f"the {kind} {file.source}")._replace(name=PurePosixPath(file.target).name)
    if content := function.contents.get((kind, file.source)):
        with contextlib.suppress(FunkerError):  # a developer needn't have production's
            return value._replace(text=os.fsdecode(content.read()).strip())
    return value


def in_container(config: FunctionConfig) -> Iterator[Value]:
    """Yield what only a container gets: networks, mounts and the arguments of its build."""
    yield from (opaque(f"the network {network.name}") for network in config.networks)
    for mount in config.mounts:
        if mount.source or mount.volume_options:
            yield opaque(f"the mount at {mount.target}", f"{mount.source}{mount.volume_options}")
    for name, text in map(parse_build_arg, config.build_args):
        given = os.environ.get(name, "") if text is None else text
        yield Value(f"the build argument {name}", given, name, is_sensitive=False)


def in_source(source: Source) -> Iterator[Value]:
    """Yield the variables of the copied env files, and the other files that look secret.

    A variable counts even if the settings have it, too, because the app decides which one wins.
    """
    for file in source.files:
        origin = f"the copied file {file.path}"
        try:
            if not looks_secret(file):
                continue
            is_env_file = "env" in file.location.name
            variables = parse_dotenv(file.text(), {}, where=file.path) if is_env_file else {}
        except (FunkerError, OSError):
            variables = {}
        if not variables:
            yield opaque(origin, file.digest)
        for name, text in variables.items():
            yield Value(origin, text, name, is_sensitive=False)
