"""The environment variables of a function's replicas: the user's, and one per setting.

`funker_runtime.settings` reads the latter. Each backend adds the replica's name, its node, and the
router's address.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from funker.protocol.defaults import LOOPBACK_ONLY_VARIABLE
from funker.spec.attachments import Mount, volume_variables
from funker.spec.environments import temporary_owner
from funker.spec.function import FunctionSettings
from funker.spec.labels import URL_LABEL
from funker.spec.parse import dotenv
from funker.spec.parse.masking import hidden
from funker.spec.parse.templates import as_text, without_swarm
from funker.spec.parse.text_files import MAX_SETTINGS_BYTES, TextError, read_text
from funker.spec.parse.unset_variables import Truncated, incomplete, problem_of
from funker.spec.parse.values import SpecError
from funker.spec.reserved_variables import HASH_SEED_VARIABLE, RESERVED_VARIABLES, SETTING_VARIABLES
from funker.spec.settings_table import SETTINGS

#: Holds the function's image, which replicas report in call records.
IMAGE_VARIABLE = "FUNKER_FUNCTION_IMAGE"
#: Holds the URL of a web app, unless the user sets it.
URL_VARIABLE = "FUNKER_APP_URL"


def environment(spec: FunctionSettings) -> dict[str, str]:
    """Return the variables of a replica that no swarm starts."""
    variables = {name: without_swarm(value) for name, value in _variables(spec).items()}
    # No network separates such an app from others. Under `dev` and `run`, nothing is deployed.
    if spec.is_restricted_app and not temporary_owner(spec.labels):
        variables[LOOPBACK_ONLY_VARIABLE] = "1"
    return variables


def _variables(spec: FunctionSettings) -> dict[str, str]:
    """Return the user's variables, plus one for each setting that differs from its default.

    Defaults are omitted, because otherwise adding a setting to Funker would restart every function
    at its next deploy.
    """
    variables = {**spec.env, "FUNKER_TIMEOUT": f"{spec.timeout:g}"}
    if URL_LABEL in spec.labels:
        variables.setdefault(URL_VARIABLE, spec.labels[URL_LABEL])
    variables |= {name: mount.target for name, mount in volume_variables(spec.mounts).items()}
    if spec.aliases:
        variables["FUNKER_ALIASES"] = ",".join(spec.aliases)
    values = spec.non_defaults()
    for setting in SETTINGS.values():
        if setting.variable and setting.field in values:
            variables[setting.variable] = _text(setting.field, values[setting.field])
    if spec.port is not None:  # override an isolation mode that a web server's image may set
        variables["FUNKER_ISOLATION"] = spec.isolation
    return variables


def container_environment(spec: FunctionSettings) -> dict[str, str]:
    """Return the variables for a swarm, including those that name the files of secrets."""
    files = {secret.file_variable: secret.as_file().target for secret in spec.secret_variables}
    targets = (secret.as_file().target for secret in spec.secrets)
    # Replicas find the other secrets in their usual directory.
    if paths := sorted(path for path in targets if re.match(r"/(?!run/secrets/)", path)):
        files["FUNKER_SECRET_FILES"] = ":".join(paths)
    return _variables(spec) | files


def _text(field: str, value: Any) -> str:
    if isinstance(value, Mapping):
        value = [f"{name}={limit}" for name, limit in value.items()]
    if field in _SEPARATORS:
        return _SEPARATORS[field].join(sorted(value))
    return f"{value:g}" if isinstance(value, float) else str(value)


#: For settings with several values, the separator within the variable.
_SEPARATORS = {"ulimits": ",", "writable": ":"}


def settings_of(variables: Mapping[str, str], mounts: Iterable[Mount] = ()) -> dict[str, Any]:
    """Parse replica variables back into spec fields. The inverse of `environment`."""
    internal = (
        RESERVED_VARIABLES.keys() | SETTING_VARIABLES.keys() | volume_variables(mounts).keys()
    )
    if variables.get("PYTHONHASHSEED") == variables.get(HASH_SEED_VARIABLE):
        internal.add("PYTHONHASHSEED")
    fields: dict[str, Any] = {
        "env": {name: text for name, text in variables.items() if name not in internal}
    }
    for setting in SETTINGS.values():
        if setting.variable and (text := variables.get(setting.variable)):
            separator = _SEPARATORS.get(setting.field)
            fields[setting.field] = text.split(separator) if separator else text
    return fields


def parse_env(items: Iterable[str], environ: Mapping[str, str] = os.environ) -> dict[str, str]:
    """Parse `NAME=VALUE`. A bare `NAME` takes its value from `environ`. Raises `SpecError`."""
    variables: dict[str, str] = {}
    for name, value in map(parse_variable, items):
        if value is None and name not in environ:
            hint = f"Set it, or write `--env {name}=` for an empty value."
            raise SpecError("env", problem_of([name]), hint=hint)
        variables[name] = hidden(environ[name]) if value is None else value
    return variables


def parse_env_file(path: Path, environ: Mapping[str, str] = os.environ) -> dict[str, str]:
    """Read a file as Compose reads an `env_file`. A bare `NAME` takes its value from `environ`.

    Values that lack an unset variable are `Incomplete`. Raises `SpecError`, also if a value would
    lose a part.
    """
    try:
        text = read_text(path, limit=MAX_SETTINGS_BYTES)
    except TextError as error:
        hint = error.hint or "Give a readable file with one NAME=VALUE on each line."
        raise SpecError("env-file", error.message, hint=hint) from error

    variables: dict[str, str] = {}
    try:
        entries = [*dotenv.entries(text, environ, where=path)]
    except SpecError as error:
        raise SpecError("env-file", error.message, hint=error.hint) from None
    for name, value, line in entries:
        if isinstance(value, Truncated):
            raise SpecError("env-file", value.problem, hint=value.hint)
        if value is not None:
            variables[name] = value
        elif name in environ:
            variables[name] = environ[name]
        elif name.isupper() and name.isidentifier():
            variables[name] = incomplete("", [name])
        else:  # it may be a further line of a secret, such as a key
            hint = "Write NAME=VALUE, and put a value of several lines in quotes."
            raise SpecError("env-file", f"{path}:{line}: expected a variable", hint=hint)
    # In other env files, a placeholder is the swarm's template, as with `docker service create`.
    is_dotenv = path.name.startswith(".env")
    texts = {
        name: as_text(value) if is_dotenv or value == environ.get(name) else value
        for name, value in variables.items()
    }
    # The original value has the mark of the unset variables in it.
    return {name: hidden(text, [text, variables[name]]) for name, text in texts.items()}


def parse_variable(text: str) -> tuple[str, str | None]:
    """Split `NAME=VALUE`. A bare `NAME` has no value. Raises `SpecError`."""
    name, sign, value = text.partition("=")
    if "\0" in text:
        raise SpecError("env", "a variable can't contain a NUL character", hint="Remove it.")
    if not name or any(character.isspace() for character in name):
        raise SpecError("env", f'"{text}" isn\'t a variable', hint="Write NAME=VALUE or NAME.")
    return name, value if sign else None
