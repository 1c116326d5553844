"""Remembers which settings of a deployed function may be shown, in a label. Pure.

A setting is hidden if its value came from a variable. Settings that take any text are hidden unless
the label vouches for their current value. So they are hidden after `docker service update`, and in
versions without the label.

The label is JSON: its `format`, the paths of the settings from `variables`, and a digest of each of
the `literals`. It has no digest of a hidden value, which could be guessed from it.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any

from funker.project import last_applied
from funker.project.merge import Fields
from funker.spec.export import export_settings, leaves
from funker.spec.function import FunctionSettings
from funker.spec.parse.build_options import ARGS_FIELD, parse_build_arg
from funker.spec.parse.masking import (
    NAMING_FIELDS,
    Hidden,
    exported_values_in,
    hidden,
    hidden_values,
    map_texts,
)
from funker.util.redaction import distinct_parts, is_credential_name, passwords_in

LABEL = "io.funker.origins"
_FORMAT = 1
#: The settings that take any text, and may therefore hold a password.
_FREE_TEXT_FIELDS = (
    "env",
    "labels",
    "mounts",
    "command",
    "build_command",
    "release_command",
    "checks",
    ARGS_FIELD,
)
_DIGEST_CHARS = 12
_has_login = re.compile(r"://[^/]*@").search


def marked_flags(flags: Fields, environ: Mapping[str, str]) -> dict[str, Any]:
    """Mark the flags' texts that the shell has probably expanded, as in `--env "DB=$DB"`.

    They contain the value of an exported variable, or look like credentials.
    """

    def mark(path: str, text: str) -> str:
        values = [*hidden_values(text), *exported_values_in(text, environ)]
        names = (path, *text.split("=")[:-1])  # the text may be `NAME=VALUE`, or a command
        if any(map(is_credential_name, names)) or _has_login(text) or any(passwords_in(text)):
            values.append(text)
        return hidden(text, values)

    return _changed(flags, _free_text_paths(flags), mark)


def label(settings: Fields, function: FunctionSettings) -> dict[str, str]:
    """Return the label for a function with these marked settings, if there is anything to say."""
    settings = last_applied.recorded_settings(settings)
    variables = _marked_paths(settings)
    values = _values(settings, function)
    literals = [
        _digest(path, values[path]) for path in _free_text_paths(settings) if path not in variables
    ]
    fields = {"format": _FORMAT, "variables": variables, "literals": sorted(literals)}
    return {LABEL: json.dumps(fields, separators=(",", ":"))} if variables or literals else {}


def marked(settings: Fields, spec: FunctionSettings) -> dict[str, Any]:
    """Mark the hidden texts in the settings of a deployed function."""
    variables, literals = _read(spec.labels)
    values = _values(settings, spec)
    unknown = [
        path for path in _free_text_paths(settings) if _digest(path, values[path]) not in literals
    ]
    return with_marks(settings, {*variables, *unknown})


def values_to_hide(settings: Fields, name: str, environ: Mapping[str, str]) -> list[str]:
    """Return the marked values that messages about the function `name` must not contain."""
    values = [*hidden_values([settings[field] for field in settings if field not in NAMING_FIELDS])]
    for argument in settings.get(ARGS_FIELD, ()):  # builds print the value without the name
        variable, value = parse_build_arg(argument)
        if value is None or isinstance(argument, Hidden):
            values.append(value or environ.get(variable, ""))
    return distinct_parts(values, name=name)


def without_marks(settings: Fields) -> tuple[dict[str, Any], list[str]]:
    """Return the settings and the paths of their marked texts, because JSON has no marks."""
    return map_texts(settings, str), _marked_paths(settings)


def with_marks(settings: Fields, paths: Collection[str]) -> dict[str, Any]:
    """Undo `without_marks`."""
    return _changed(settings, paths, lambda _, text: hidden(text))


def recorded_flags(labels: Mapping[str, str]) -> list[str] | None:
    """Return the paths of a project's settings from options, as stored up to release 0.4.0."""
    try:
        return [*json.loads(labels[LABEL])["flags"]]
    except KeyError, ValueError, TypeError:
        return None


def _read(labels: Mapping[str, str]) -> tuple[set[str], set[str]]:
    """Return the label's variables and literals, or none if it is missing or unreadable."""
    try:
        fields = json.loads(labels[LABEL])
        if fields["format"] == _FORMAT:
            return {*fields["variables"]}, {*fields["literals"]}
    except KeyError, ValueError, TypeError:
        pass
    return set(), set()


def _values(settings: Fields, function: FunctionSettings) -> dict[str, Any]:
    """Return the values by path. A setting has many spellings, so the function's own one wins."""
    exported = export_settings(function)
    stored = {name: exported[name] for name in exported if name in FunctionSettings.model_fields}
    return dict(leaves(settings)) | dict(leaves(stored))


def _digest(path: str, value: Any) -> str:
    if path == "mounts" and isinstance(value, list):  # a swarm has them in an order of its own
        value = sorted(value, key=repr)
    text = json.dumps([path, value], sort_keys=True, default=str)
    return hashlib.sha256(text.encode()).hexdigest()[:_DIGEST_CHARS]


def _free_text_paths(settings: Fields) -> list[str]:
    free_text = {field: settings[field] for field in _FREE_TEXT_FIELDS if settings.get(field)}
    return [path for path, _ in leaves(free_text)]


def _marked_paths(settings: Fields) -> list[str]:
    return sorted(
        path
        for path, value in leaves(settings)
        if path not in NAMING_FIELDS and [*hidden_values(value)]
    )


def _changed(
    settings: Fields, paths: Collection[str], change: Callable[[str, str], str], prefix: str = ""
) -> dict[str, Any]:
    """Change the texts at and below these paths. `change` gets a path and a text."""
    result = dict(settings)
    for name, value in settings.items():
        path = f"{prefix}{name}"
        if path in paths:
            result[name] = map_texts(value, partial(change, path))
        elif isinstance(value, Mapping):
            result[name] = _changed(value, paths, change, f"{path}.")
    return result
