"""The options of a function's last deploy (last-applied configuration), stored in a label.

Each deploy starts from the defaults. `dropped_options` finds the options to warn about, and
`merge_with_previous` adds the earlier options for `--keep`.

The label is JSON, nested by field path. It holds no labels, and only the names of environment
variables, because the service has their values.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from funker.project.merge import ITEM_TYPES, Fields, merged
from funker.spec import Secret, SpecError
from funker.spec.access import MAX_NAMED_VALUES
from funker.spec.export import differences
from funker.spec.function import FunctionSettings
from funker.spec.labels import LAST_APPLIED_LABEL, is_internal_label
from funker.spec.parse.build_options import (
    IN_SOURCE,
    KEYED_LISTS,
    SECRETS_FIELD,
    parse_build_secret,
    relative_to_source,
)
from funker.spec.parse.masking import masked
from funker.spec.settings_table import SETTINGS

LABEL = LAST_APPLIED_LABEL
#: Fields that apply to a single deploy, and aren't recorded.
_UNRECORDED_FIELDS = ("source", "image", "name", "checks", "pull")
#: Fields that no later deploy repeats. They are recorded, because a restart skips the same checks.
_SKIPPED_CHECKS = ("url_check", "replay_check")
#: Options that aren't recorded if their value is from their environment variable. Otherwise each
#: deploy from another machine would change the label.
_MACHINE_DEFAULTS = ("base", "registry")
_FLAGS = {setting.field: setting.flag for setting in SETTINGS.values()}
_REPLACED_FIELDS = {setting.field for setting in SETTINGS.values() if setting.is_replaced_by_keep}


def label(
    settings: Fields, environ: Mapping[str, str] = os.environ, *, directory: str | None = None
) -> dict[str, str]:
    """Return the label for these settings, if there are any.

    Paths are stored relative to `directory`, the function's source, so that the label doesn't
    depend on where the command runs.
    """
    recorded = without_machine_defaults(recorded_settings(settings), environ)
    has_labels = bool(recorded.pop("labels", None))
    if "env" in recorded:
        recorded["env"] = dict.fromkeys(sorted(recorded["env"]))
    if recorded.get("dockerfile"):
        recorded["dockerfile"] = _stored_path(recorded["dockerfile"], directory)
    if secrets := recorded.get(SECRETS_FIELD):
        recorded[SECRETS_FIELD] = [_stored_secret(secret, directory) for secret in secrets]
    text = json.dumps(recorded, sort_keys=True, separators=(",", ":"), default=str)
    return {LABEL: text} if recorded or has_labels else {}


def recorded_settings(settings: Fields) -> dict[str, Any]:
    """Return the settings except those that apply to a single deploy."""
    return {name: value for name, value in settings.items() if name not in _UNRECORDED_FIELDS}


def without_machine_defaults(
    settings: Fields, environ: Mapping[str, str] = os.environ
) -> dict[str, Any]:
    return {
        name: value
        for name, value in settings.items()
        if name not in _MACHINE_DEFAULTS or value != environ.get(SETTINGS[name].envvar or "")
    }


def _stored_path(path: str, directory: str | None) -> str:
    return IN_SOURCE + relative_to_source(path, directory) if path and directory else path


def _stored_secret(text: str, directory: str | None) -> str:
    secret = parse_build_secret(text)
    return str(secret._replace(src=_stored_path(secret.src, directory), dotenv=""))


def read(labels: Mapping[str, str], env: Mapping[str, str]) -> dict[str, Any]:
    """Return the settings of the last deploy, as far as they are known."""
    try:
        settings = dict(json.loads(labels.get(LABEL, "{}")))
        for name in _SKIPPED_CHECKS:
            settings.pop(name, None)
        for removed in ("hide_errors", "forward_identity"):  # stored up to release 0.4.0
            settings.pop(removed, None)
        if "env" in settings:
            settings["env"] = {name: env[name] for name in settings["env"] if name in env}
    except ValueError, TypeError:  # edited by hand
        return {}
    user_labels = {name: text for name, text in labels.items() if not is_internal_label(name)}
    return settings | ({"labels": user_labels} if user_labels and LABEL in labels else {})


def updated(labels: Mapping[str, str], values: Mapping[str, Any]) -> dict[str, str]:
    """Return the labels with these top-level settings replaced. Empty values are left out."""
    try:
        recorded = dict(json.loads(labels[LABEL]))
    except KeyError, ValueError, TypeError:
        return dict(labels)
    kept = {name: value for name, value in recorded.items() if name not in values}
    settings = kept | {name: value for name, value in values.items() if value}
    return {**labels, LABEL: json.dumps(settings, sort_keys=True, separators=(",", ":"))}


def dropped_options(
    before: Fields,
    current: Fields,
    *,
    paths: Collection[str] | None = None,
    with_values: bool = True,
) -> list[str]:
    """Return the options that `current` drops, as typed: `--public`, `--env A`, `--min 0`.

    `paths` limits them to these settings. Marked texts are masked. Unless `with_values` is set,
    only variables, labels and the build's arguments and secrets are followed by their names.
    """
    options: list[str] = []
    for path, old, new in differences(before, current):
        if paths is not None and path not in paths:
            continue
        if path in KEYED_LISTS:
            kept = {*map(KEYED_LISTS[path], new or ())}
            keys = map(KEYED_LISTS[path], old or ())
            options += [f"{_flag(path)} {key}" for key in keys if key not in kept]
        elif isinstance(old, list):
            remaining = [_parsed(path, item) for item in _as_list(new or [])]
            lost = [item for item in old if _parsed(path, item) not in remaining]
            if lost and not with_values:
                options.append(_flag(path))
                continue
            options += [f"{_flag(path)} {masked(item)}" for item in lost[:MAX_NAMED_VALUES]]
            if more := len(lost[MAX_NAMED_VALUES:]):
                options.append(f"{_flag(path)} ({more} more)")
        elif new is None and old is False:
            if _default_of(path) is not False:
                options.append(_flag(path).replace("--", "--no-", 1))
        elif new is None and old is not None:
            field, _, entry = path.partition(".")
            old = masked(old)
            if field == "env":
                options.append(f"--env {entry}")
            elif not with_values:
                options.append(f"--label {entry}" if field == "labels" else _flag(path))
            elif field == "dockerfile":
                options.append(f"--dockerfile {old.removeprefix(IN_SOURCE)}")
            elif field == "labels":
                options.append(f"--label {entry}={old}")
            else:
                options.append(_flag(path) if old is True else f"{_flag(path)} {old}")
    return options


def _parsed(field: str, item: Any) -> Any:
    """Return a list's item in a form that is the same for an option's text and a file's mapping."""
    with contextlib.suppress(KeyError, SpecError):
        return ITEM_TYPES[field].model_validate(item)
    return item


def merge_with_previous(before: Fields, current: Fields) -> dict[str, Any]:
    """Return the current settings, plus earlier ones that don't conflict.

    Lists are joined, except those of settings that are marked `is_replaced_by_keep`.
    """
    before = without_replaced_variables(before, current)
    return merged(before, _with_joined_lists(before, current))


def without_replaced_variables(before: Fields, current: Fields) -> dict[str, Any]:
    """Drop the earlier `env` entries and secrets whose variable `current` sets in either way."""
    secrets = _as_list(current.get("secrets") or [])
    names = {*(current.get("env") or ()), *filter(None, map(_variable_of, secrets))}
    kept = dict(before)
    if env := before.get("env"):
        kept["env"] = {name: value for name, value in env.items() if name not in names}
    if earlier := before.get("secrets"):
        kept["secrets"] = [item for item in _as_list(earlier) if _variable_of(item) not in names]
    return {name: value for name, value in kept.items() if value or value == before[name]}


def _variable_of(item: Any) -> str | None:
    """Return the variable that an item of `secrets` sets, if any."""
    with contextlib.suppress(SpecError):  # reported later, with its position in the file
        secret = Secret.model_validate(item)
        return secret.target if secret.is_variable else None
    return None


def _with_joined_lists(before: Fields, current: Fields, prefix: str = "") -> dict[str, Any]:
    result = dict(current)
    for name, value in current.items():
        old = before.get(name)
        if isinstance(value, Mapping) and isinstance(old, Mapping):
            result[name] = _with_joined_lists(old, value, f"{prefix}{name}.")
        elif isinstance(value, list) and old and prefix + name not in _REPLACED_FIELDS:
            result[name] = list(_unique([*_as_list(old), *value]))
    return result


def _as_list(value: Any) -> list[Any]:
    """Return a setting as flags give it. In a file, it may also be a mapping or a single text."""
    if isinstance(value, Mapping):
        return [f"{name}={item}" for name, item in value.items()]
    return value if isinstance(value, list) else [value]


def _default_of(path: str) -> Any:
    value: Any = FunctionSettings()
    for name in path.split("."):
        value = getattr(value, name, None)
    return value


def _unique(values: list[Any]) -> Iterator[Any]:
    for index, value in enumerate(values):
        if value not in values[:index]:
            yield value


def _flag(path: str) -> str:
    return _FLAGS.get(path) or f"--{path.replace('_', '-')}"
