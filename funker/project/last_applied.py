"""The settings of a function's last deploy (last-applied configuration), stored in a label. Pure.

The label is JSON, nested by field path. Unlike the function itself, it has the settings of the
build, and lacks those that were detected. It leaves out what the function has anyway, such as its
variables. Its entry `options` has a `SetBy` for each item that no file has named.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from typing import Any

from funker.project.detection.functions import DETECTED_FIELDS
from funker.project.merge import ITEM_TYPES, Fields
from funker.project.set_by import SetBy
from funker.spec import FunctionSpec
from funker.spec.access import FIELDS as ACCESS_FIELDS
from funker.spec.content import without_staged_secrets
from funker.spec.export import export_settings
from funker.spec.labels import LAST_APPLIED_LABEL
from funker.spec.parse.build_options import (
    IN_SOURCE,
    SECRETS_FIELD,
    parse_build_secret,
    relative_to_source,
)
from funker.spec.settings_table import SETTINGS

LABEL = LAST_APPLIED_LABEL
_OPTIONS = "options"
#: Fields that apply to a single deploy, and aren't recorded.
_UNRECORDED_FIELDS = ("source", "image", "name", "checks", "pull")
#: Fields that no later deploy repeats. They are recorded, because a restart skips the same checks.
_SKIPPED_CHECKS = ("url_check", "replay_check")
#: Fields that are read from the function, because a rollback may have changed them since.
_LIVE_FIELDS = ("env", "labels", *ITEM_TYPES, *ACCESS_FIELDS)
#: Fields that a deploy may derive from the source or the image.
_DERIVED_FIELDS = (*DETECTED_FIELDS, "image", "user", "triggers")
#: Options that aren't recorded if their value is from their environment variable. Otherwise each
#: deploy from another machine would change the label.
_MACHINE_DEFAULTS = ("base", "registry")


def label(
    settings: Fields,
    options: Mapping[str, SetBy] = {},
    environ: Mapping[str, str] = os.environ,
    *,
    directory: str | None = None,
) -> dict[str, str]:
    """Return the label for these settings, if there are any.

    Paths are stored relative to `directory`, the function's source, so that the label doesn't
    depend on where the command runs.
    """
    unrecorded = {
        name
        for name, value in settings.items()
        if name in _UNRECORDED_FIELDS
        or (name in _LIVE_FIELDS and not value)
        or (name in _MACHINE_DEFAULTS and value == environ.get(SETTINGS[name].envvar or ""))
    }
    given = {name: value for name, value in settings.items() if name not in unrecorded}
    recorded = {name: value for name, value in given.items() if name not in _LIVE_FIELDS}
    if recorded.get("dockerfile"):
        recorded["dockerfile"] = _stored_path(recorded["dockerfile"], directory)
    if secrets := recorded.get(SECRETS_FIELD):
        recorded[SECRETS_FIELD] = [_stored_secret(secret, directory) for secret in secrets]
    recorded[_OPTIONS] = {
        key: options[key] for key in options.keys() - unrecorded - {*_SKIPPED_CHECKS}
    }
    text = json.dumps(recorded, sort_keys=True, separators=(",", ":"), default=str)
    return {LABEL: text} if given else {}


def recorded_settings(settings: Fields) -> dict[str, Any]:
    """Return the settings except those that apply to a single deploy."""
    return {name: value for name, value in settings.items() if name not in _UNRECORDED_FIELDS}


def _stored_path(path: str, directory: str | None) -> str:
    return IN_SOURCE + relative_to_source(path, directory) if path and directory else path


def _stored_secret(text: str, directory: str | None) -> str:
    secret = parse_build_secret(text)
    return str(secret._replace(src=_stored_path(secret.src, directory), dotenv=""))


def read(spec: FunctionSpec) -> dict[str, Any]:
    """Return the settings that were named for a function, by files or options."""
    live = export_settings(without_staged_secrets(spec))
    if (stored := _stored(spec.labels)) is None:  # it has none, or is from an early release
        derived = (*_DERIVED_FIELDS, *(["replicas"] if spec.worker else []))
        return {name: value for name, value in live.items() if name not in derived}
    removed = ("hide_errors", "forward_identity")  # stored up to release 0.4.0
    ignored = (_OPTIONS, *_SKIPPED_CHECKS, *_LIVE_FIELDS, *removed)
    settings = {name: value for name, value in stored.items() if name not in ignored}
    return settings | {name: live[name] for name in _LIVE_FIELDS if name in live}


def options(labels: Mapping[str, str]) -> dict[str, SetBy] | None:
    """Return the `options` of `label`. None if the last deploy hasn't recorded them."""
    try:
        return {key: SetBy(text) for key, text in json.loads(labels[LABEL])[_OPTIONS].items()}
    except KeyError, ValueError, TypeError, AttributeError:  # missing, or edited by hand
        return None


def _stored(labels: Mapping[str, str]) -> dict[str, Any] | None:
    try:
        return dict(json.loads(labels[LABEL]))
    except KeyError, ValueError, TypeError:  # missing, or edited by hand
        return None
