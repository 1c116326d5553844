"""The options of a function's last deploy (last-applied configuration), stored in a label.

Each deploy starts from the defaults. `dropped_options` finds the options to warn about, and
`merge_with_previous` adds the earlier options for `--keep`.

The label is JSON, nested by field path. It holds only the names of environment variables, because
the service has their values.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

from funker.project.merge import Fields, merged
from funker.spec.export import differences
from funker.spec.labels import is_own
from funker.spec.settings_table import SETTINGS

#: The last-applied label. Looks like a user's label, so that earlier releases leave it alone.
LABEL = "io.funker.said"
#: Fields that don't affect how the function runs, and aren't recorded.
_ORIGIN = ("source", "image", "name", "base", "registry", "labels", "checks")
_FLAGS = {each.field: each.flag for each in SETTINGS.values()}


def label(settings: Fields) -> dict[str, str]:
    """Return the label for these settings, if there are any."""
    kept = {name: value for name, value in settings.items() if name not in _ORIGIN}
    if "env" in kept:
        kept["env"] = dict.fromkeys(sorted(kept["env"]))
    text = json.dumps(kept, sort_keys=True, separators=(",", ":"), default=str)
    return {LABEL: text} if kept else {}


def read(labels: Mapping[str, str], env: Mapping[str, str]) -> dict[str, Any]:
    """Return the settings of the last deploy, as far as they are known."""
    try:
        settings = dict(json.loads(labels.get(LABEL, "{}")))
        if "env" in settings:
            settings["env"] = {name: env[name] for name in settings["env"] if name in env}
    except (ValueError, TypeError):  # edited by hand
        return {}
    own = {name: text for name, text in labels.items() if not is_own(name)}
    return settings | ({"labels": own} if own and settings else {})


def lost(before: Fields, now: Fields) -> list[str]:
    """Return the options that `current` drops, as typed: `--public`, `--env A`, `--min 0`."""
    found: list[str] = []
    for path, old, new in differences(before, now):
        if isinstance(old, list):
            found += [f"{_flag(path)} {each}" for each in old if each not in (new or ())]
        elif new is None and old is not None and old is not False:
            whole, _, entry = path.partition(".")
            if whole == "env":
                found.append(f"--env {entry}")
            elif whole == "labels":
                found.append(f"--label {entry}={old}")
            else:
                found.append(_flag(path) if old is True else f"{_flag(path)} {old}")
    return found


def together(before: Fields, now: Fields) -> dict[str, Any]:
    """Return the current settings, plus earlier ones that don't conflict. Lists are joined."""
    found = merged(before, now)
    for name, value in now.items():
        if isinstance(value, list) and isinstance(before.get(name), list):
            found[name] = list(_once([*before[name], *value]))
    return found


def _once(values: list[Any]) -> Iterator[Any]:
    for index, value in enumerate(values):
        if value not in values[:index]:
            yield value


def _flag(path: str) -> str:
    return _FLAGS.get(path) or f"--{path.replace('_', '-')}"
