"""The environment variables of a function's replicas: the user's, and one per setting.

`funker_runtime.settings` reads the latter. Each backend adds the replica's name, its node, and the
router's address.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from funker.spec.attachments import Mount, volume_variables
from funker.spec.function import FunctionSettings
from funker.spec.labels import URL_LABEL
from funker.spec.parse import dotenv
from funker.spec.parse.masking import hidden
from funker.spec.parse.templates import as_text, without_swarm
from funker.spec.parse.text_files import MAX_SETTINGS_BYTES, TextError, read_text
from funker.spec.parse.values import SpecError
from funker.spec.parse.wrapped_values import continuation_lines
from funker.spec.reserved_variables import RESERVED_VARIABLES, SETTING_VARIABLES
from funker.spec.settings_table import SETTINGS

#: Holds the function's image, which replicas report in call records.
IMAGE_VARIABLE = "FUNKER_FUNCTION_IMAGE"
#: Holds the URL of a web app, unless the user sets it.
URL_VARIABLE = "FUNKER_APP_URL"


def environment(spec: FunctionSettings) -> dict[str, str]:
    """Return the variables of a replica that no swarm starts."""
    return {name: without_swarm(value) for name, value in _variables(spec).items()}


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
    fields: dict[str, Any] = {
        "env": {name: text for name, text in variables.items() if name not in internal}
    }
    for setting in SETTINGS.values():
        if setting.variable and (text := variables.get(setting.variable)):
            separator = _SEPARATORS.get(setting.field)
            fields[setting.field] = text.split(separator) if separator else text
    return fields


def parse_env(
    items: Iterable[str],
    environ: Mapping[str, str] = os.environ,
    *,
    warn: Callable[[str], object] = str,
) -> dict[str, str]:
    """Parse `NAME=VALUE`. A bare `NAME` takes its value from `environ`.

    A bare name that isn't in `environ` is skipped, and reported to `warn`.
    """
    variables: dict[str, str] = {}
    for item in items:
        name, value = parse_variable(item)
        if value is None and name not in environ:
            warn(f"the variable {name} isn't set and is left out")
        else:
            variables[name] = hidden(environ[name]) if value is None else value
    return variables


def parse_env_file(
    path: Path,
    environ: Mapping[str, str] = os.environ,
    *,
    warn: Callable[[str], object] = str,
) -> dict[str, str]:
    """Read a file with one `NAME=VALUE` or `NAME` on each line. `#` starts a comment line.

    Quotes are part of the value, as in `docker run --env-file`. A leading `export` is ignored, so
    that shells can source the file too. `warn` is called for unset variables, and for values that
    Compose would parse differently. An entry that only Compose can read, such as `NAME = VALUE`,
    has its meaning there.
    """
    try:
        text = read_text(path, limit=MAX_SETTINGS_BYTES)
    except TextError as error:
        hint = error.hint or "Give a readable file with one NAME=VALUE on each line."
        raise SpecError("env-file", error.message, hint=hint) from error

    def warn_unset(number: int, name: str, warning: str) -> None:
        if name.isupper() and name.isidentifier():
            warn(f"{path}: {warning}")
        else:  # it may be a further line of a secret, such as a key
            warn(f"{path}:{number}: the line has no `=` and names no variable, so it is left out")

    variables: dict[str, str] = {}
    continuations = continuation_lines(text, environ)
    of_compose = _entries_of_compose(text, environ, path, warn)
    for number, line in enumerate(text.split("\n"), start=1):  # `splitlines` would split values
        entry = line.lstrip()
        if number in of_compose:
            variables[of_compose[number].name] = of_compose[number].value
        elif number in continuations:
            if number - 1 not in continuations:
                warn(
                    f"{path}:{number}: the line seems to continue a value, so it is left out. "
                    "An env file's values have one line: use a secret for a longer one"
                )
        elif entry and not entry.startswith("#"):
            entry = entry if "=" in entry else entry.rstrip()
            entry = re.sub(r"^export\s+(?=[^\s=]+(?:=|$))", "", entry)
            try:
                variables |= parse_env([entry], environ, warn=partial(warn_unset, number, entry))
            except SpecError as error:
                problem = error.problem if "\0" in entry else "the line isn't a variable"
                raise SpecError(
                    "env-file", f"{path}:{number}: {problem}", hint=error.hint
                ) from None
    parsed = {(each.name, each.value) for each in of_compose.values()}
    if names := [
        name
        for name, value in variables.items()
        if differs_in_compose(value) and (name, value) not in parsed
    ]:
        warn(
            f"{path}: {', '.join(names)}: quotes, $, # and spaces stay in the value, as in "
            "`docker run`. Compose reads the file differently"
        )
    # In other env files, a placeholder is the swarm's template, as with `docker service create`.
    is_dotenv = path.name.startswith(".env")
    return {
        name: hidden(as_text(value) if is_dotenv or value == environ.get(name) else value)
        for name, value in variables.items()
    }


def _entries_of_compose(
    text: str, environ: Mapping[str, str], path: Path, warn: Callable[[str], object]
) -> dict[int, dotenv.Entry]:
    """Return the entries with a line that `docker run` refuses, by each of their lines."""
    refused = {
        number
        for number, line in enumerate(text.split("\n"), start=1)
        if not re.match(r"\s*(#|$|(export\s+)?[^\s=]+(=|$))", line)
    } - continuation_lines(text, environ)
    by_line: dict[int, dotenv.Entry] = {}
    warnings: list[str] = []
    entries = dotenv.entries(text, environ, where=path, warn=warnings.append)
    try:
        while refused and (entry := next(entries, None)):
            if not refused.isdisjoint(entry.lines):
                refused.difference_update(entry.lines)
                by_line |= dict.fromkeys(entry.lines, entry)
                for warning in warnings:
                    warn(warning)
            warnings.clear()
    except SpecError as error:
        raise SpecError("env-file", error.message, hint=error.hint) from None
    return by_line


def differs_in_compose(value: str) -> bool:
    """Whether Compose would parse this value of an env file differently.

    Compose strips quotes and trailing spaces, interpolates variables, and treats ` #` as a comment.
    """
    return value[:1] in ("'", '"') or "$" in value or " #" in value or value != value.strip()


def parse_variable(text: str) -> tuple[str, str | None]:
    """Split `NAME=VALUE`. A bare `NAME` has no value. Raises `SpecError`."""
    name, sign, value = text.partition("=")
    if "\0" in text:
        raise SpecError("env", "a variable can't contain a NUL character", hint="Remove it.")
    if not name or any(character.isspace() for character in name):
        raise SpecError("env", f'"{text}" isn\'t a variable', hint="Write NAME=VALUE or NAME.")
    return name, value if sign else None
