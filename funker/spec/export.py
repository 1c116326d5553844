"""Formats a function's settings the way users write them, for files and diffs. Pure.

Defaults are omitted, and durations and sizes look like `30s` and `64m`.
`FunctionConfig(**with_implied_defaults(fields))` parses the result.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from decimal import Decimal
from typing import Any, NamedTuple

from funker.spec.attachments import Config, Mount, Network, Secret, Value
from funker.spec.function import FunctionConfig, FunctionSettings
from funker.spec.labels import is_internal_label
from funker.spec.parse.build_options import relative_to_source
from funker.spec.reserved_names import check_user_labels
from funker.spec.settings_table import SETTINGS
from funker.spec.web_defaults import (
    is_background_worker,
    with_server_defaults,
    without_server_defaults,
)

#: Each setting's unit, such as `duration` or `size`, by the last segment of its field's path.
_UNITS = {setting.field.rpartition(".")[2]: setting.unit for setting in SETTINGS.values()}
#: Nested fields that hold sizes, in ulimits and mounts.
_SIZE_FIELDS = {"as", "fsize", "tmpfs_size"}
#: Nested fields that hold permission bits, which are written in octal.
_MODE_FIELDS = {"mode", "tmpfs_mode"}
#: The texts that pydantic reads as false.
_FALSE = ("false", "f", "no", "n", "off", "0")


class Difference(NamedTuple):
    """A setting whose value differs between two functions. None means unset."""

    path: str
    before: Any
    after: Any


def with_implied_defaults(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Add the defaults that depend on other fields, for use in a `FunctionConfig`.

    A function without `replicas` autoscales, though only up to one replica with `stop-first`, and
    a worker only by CPU. Workers and functions with a `port` get the defaults of web servers.
    Raises `SpecError` for a reserved label.
    """
    if isinstance(labels := fields.get("labels"), Mapping):
        check_user_labels(labels)
    scale = fields.get("scale")
    has_cpu_target = isinstance(scale, Mapping) and scale.get("cpu")
    if fields.get("replicas") is None and (has_cpu_target or not is_background_worker(fields)):
        scale = scale or {}
        if fields.get("update_order") == "stop-first" and isinstance(scale, Mapping):
            scale = {"max": 1, **scale}
    # A function without network access needs no permission to call others.
    is_offline = str(fields.get("internet")).lower() in _FALSE
    return {
        **({"may_call": ()} if is_offline else {}),
        **with_server_defaults(fields),
        "scale": scale,
    }


def export_settings(function: FunctionSettings) -> dict[str, Any]:
    """Return the non-default settings as a nested mapping, without the function's name."""
    settings = _fields(
        function, exclude={"name", "replicas", "scale", "image_name", "platform", "labels"}
    )
    if isinstance(function, FunctionConfig) and function.dockerfile:  # as in a file
        settings["dockerfile"] = relative_to_source(function.dockerfile, function.directory)
    if function.port is not None or function.worker:
        for name in ("isolation", "read_only", "cap_add"):
            settings.pop(name, None)
        explicit = without_server_defaults(dict(function))
        settings |= {name: _format_value(name, value) for name, value in explicit.items()}
    if labels := {
        label: text for label, text in function.labels.items() if not is_internal_label(label)
    }:
        settings["labels"] = labels
    if function.scale is None:
        return {"replicas": function.replicas, **settings}
    scale = _fields(function.scale)
    if function.stops_first:  # changes the default
        scale.pop("max", None)
        scale |= {} if function.scale.max == 1 else {"max": function.scale.max}
    return {"scale": scale, **settings} if scale else settings


def differences(before: Mapping[str, Any], after: Mapping[str, Any]) -> list[Difference]:
    """Compare two results of `export_settings`. Nested mappings are compared key by key."""
    old = dict(leaves(before))
    new = dict(leaves(after))
    paths = [*old, *(path for path in new if path not in old)]
    return [
        Difference(path, old.get(path), new.get(path))
        for path in paths
        if old.get(path) != new.get(path)
    ]


def leaves(fields: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the dotted path and the value of each setting that isn't a mapping of settings."""
    for name, value in fields.items():
        if isinstance(value, Mapping) and value:
            yield from leaves(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}", value


def _fields(value: Value, exclude: Collection[str] = ()) -> dict[str, Any]:
    fields = value.non_defaults()
    return {name: _format_value(name, fields[name]) for name in fields if name not in exclude}


def _format_value(name: str, value: Any) -> Any:
    if _UNITS.get(name) == "duration":
        return _duration(value)
    if _UNITS.get(name) == "size" or name in _SIZE_FIELDS:
        return _size(value)
    if name in _MODE_FIELDS:
        return f"{value:04o}"
    if isinstance(value, Secret | Config | Network | Mount):
        return _attachment(value)
    if isinstance(value, Value):
        return _fields(value)
    if isinstance(value, Mapping):
        return {
            key: _format_value(key, item) if name == "ulimits" else item
            for key, item in value.items()
        }
    return [_format_value("", item) for item in value] if isinstance(value, tuple) else value


def _attachment(value: Secret | Config | Network | Mount) -> Any:
    """Return the attachment's fields, or only its name if all other fields are at their default."""
    if not isinstance(value, Mount):
        name = value.name if isinstance(value, Network) else value.source
        if not re.search("[=,]", name) and type(value).parse(name) == value:
            return name
    return _fields(value)


def _duration(seconds: float) -> str:
    for unit, unit_s in (("h", 3600), ("m", 60)):
        if seconds >= unit_s and seconds % unit_s == 0:
            return f"{seconds // unit_s:.0f}{unit}"
    count, unit = (seconds * 1000, "ms") if seconds < 1 else (seconds, "s")
    return f"{Decimal(f'{count:.12g}'):f}{unit}"  # a duration has no exponent


def _size(count: int) -> str:
    for unit, unit_bytes in (("g", 1 << 30), ("m", 1 << 20), ("k", 1 << 10)):
        if count >= unit_bytes and count % unit_bytes == 0:
            return f"{count // unit_bytes}{unit}"
    return str(count)
