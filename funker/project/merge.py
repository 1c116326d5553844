"""Merges settings from defaults, files, environments and command-line options. Pure.

Settings are nested by field path: `{scale: {min: 2}}`. Mappings are merged recursively; for other
values, the last one wins. Build arguments and secrets are lists, but are merged by name.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from funker.spec.attachments import Config, Mount, Network, Secret, Value
from funker.spec.parse.build_options import KEYED_LISTS, last_of_each_key
from funker.spec.parse.values import SpecError, parse_pair
from funker.spec.replica_env import parse_variable
from funker.spec.resource_limits import parse_generic_resources, parse_ulimits

Fields = Mapping[str, Any]

#: The settings that are lists of objects, each with the type of its items.
ITEM_TYPES: Mapping[str, type[Value]] = {
    "secrets": Secret,
    "configs": Config,
    "mounts": Mount,
    "networks": Network,
}
#: Groups of mutually exclusive fields. Setting one field removes the others.
_EXCLUSIVE = ({"replicas", "scale"}, {"source", "image"})


def merged(*layers: Fields) -> dict[str, Any]:
    """Merge the settings. Later ones win; None restores the default."""
    result: dict[str, Any] = {}
    for fields in layers:
        for group in _EXCLUSIVE:
            if set_fields := {name for name in group if fields.get(name) is not None}:
                for name in group - set_fields:
                    result.pop(name, None)
        for name, value in fields.items():
            if isinstance(value, Mapping):
                before = result.get(name)
                value = merged(before if isinstance(before, Mapping) else {}, value)
            elif name in KEYED_LISTS and value and isinstance(value, list):
                value = last_of_each_key(name, [*(result.get(name) or ()), *value])
            result[name] = value
    return {name: value for name, value in result.items() if value is not None}


#: For each mapping field, the parser for the `NAME=VALUE` items of its list form.
PAIR_PARSERS: Mapping[str, Callable[[str], Mapping[Any, Any]]] = {
    "env": lambda text: dict([parse_variable(text)]),
    "labels": lambda text: dict([parse_pair(text, field="label")]),
    "ulimits": lambda text: parse_ulimits([text]),
    "generic_resources": lambda text: parse_generic_resources([text]),
}


def parse_item(field: str, item: Any) -> Mapping[str, Any]:
    """Parse `NAME=VALUE` or `NAME: VALUE` for one of `PAIR_PARSERS`. Raises `SpecError`."""
    parse = PAIR_PARSERS[field]
    pairs = [*item.items()] if isinstance(item, Mapping) else [(item, None)]
    if not all(isinstance(name, str) and isinstance(value, str | None) for name, value in pairs):
        raise SpecError(field, "expected `NAME=VALUE` or `NAME: VALUE`")
    parsed: dict[str, Any] = {}
    for name, value in pairs:
        parsed |= parse(name if value is None else f"{name}={value}")
    return parsed
