"""Converts a stack file's short and long syntaxes to one form, and merges files. Pure.

In that form, whatever `docker stack deploy` merges by key is a mapping. Fields that don't matter
for adoption are dropped unchecked. Errors never contain a value, which may be a secret.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping
from typing import Any

from funker.adoption.stack_variables import is_unknown, with_names, without_unset
from funker.adoption.traefik.decoding import parse_duration
from funker.spec.parse.values import SpecError, is_whole_number, parse_size

#: The keys and indices that lead from the root of a file to a value.
FieldPath = tuple[str | int, ...]
Fields = dict[str, Any]


class StackSyntaxError(SpecError):
    """Raised for a field of a stack file that has the wrong form."""

    def __init__(self, path: FieldPath, problem: str, *, hint: str) -> None:
        super().__init__(".".join(map(str, path)), problem, hint=hint)
        self.path = path


def normalize(content: object) -> Fields:
    """Return the relevant fields of a file whose scalars are strings. Raises `StackSyntaxError`."""
    root = _mapping(content, ())
    return {
        "services": _each(root.get("services"), ("services",), _service),
        "networks": _each(root.get("networks"), ("networks",), _resource),
        "volumes": _each(root.get("volumes"), ("volumes",), _resource),
    }


def merge(base: Fields, override: Fields) -> Fields:
    """Merge normalized files: mappings by key, and lists by appending. Other values replace."""
    merged = dict(base)
    for key, value in override.items():
        previous = merged.get(key)
        if isinstance(value, dict) and isinstance(previous, dict):
            merged[key] = merge(previous, value)
        elif isinstance(value, list) and isinstance(previous, list):
            merged[key] = previous + value
        elif value is not None or key not in merged:
            merged[key] = value
    return merged


def _service(value: object, path: FieldPath) -> Fields:
    def read(dotted_name: str, convert: Callable[[object, FieldPath], object]) -> object:
        field: object = value
        field_path = path
        for key in dotted_name.split("."):
            field = _mapping(field, field_path).get(key)
            field_path = (*field_path, key)
        return None if field is None else convert(field, field_path)

    return {
        "image": read("image", _text),
        "entrypoint": read("entrypoint", _words),
        "command": read("command", _words),
        "environment": read("environment", _pairs),
        "env_file": read("env_file", _env_files),
        "container_labels": read("labels", _pairs),
        "depends_on": read("depends_on", _names),
        "networks": read("networks", _network_aliases),
        "ports": read("ports", _ports),
        "mounts": read("volumes", _mounts),
        "configs": read("configs", _file_targets),
        "secrets": read("secrets", _file_targets),
        "healthcheck": read("healthcheck", _health_check),
        "labels": read("deploy.labels", _pairs),
        "mode": read("deploy.mode", _text),
        "replicas": read("deploy.replicas", _count),
        "constraints": read("deploy.placement.constraints", _texts),
        "restart_condition": read("deploy.restart_policy.condition", _text),
        "memory_limit": read("deploy.resources.limits.memory", _size),
        "memory_reservation": read("deploy.resources.reservations.memory", _size),
    }


def _resource(value: object, path: FieldPath) -> Fields:
    """Normalize the definition of a network or a volume."""
    fields = _mapping(value, path)
    external = fields.get("external")
    name = external.get("name") if isinstance(external, dict) else fields.get("name")
    return {
        "name": with_names(_text(name, (*path, "name"))) or None,
        "external": None if external is None else isinstance(external, dict) or _is_true(external),
        "driver": without_unset(_text(fields.get("driver"), (*path, "driver"))) or None,
        "driver_opts": _each(fields.get("driver_opts"), (*path, "driver_opts"), _text),
    }


def _pairs(value: object, path: FieldPath) -> dict[str, str | None]:
    """Normalize labels or variables. The value of a name without one is None."""
    if isinstance(value, dict):
        return _each(value, path, lambda text, at: None if text is None else _text(text, at))
    pairs = (item.partition("=") for item in _texts(value, path))
    return {with_names(name): text if sign else None for name, sign, text in pairs if name}


def _words(value: object, path: FieldPath) -> tuple[str, ...]:
    """Normalize a command. It is a tuple, so that another file replaces it."""
    if not isinstance(value, str):
        return tuple(_texts(value, path))
    try:
        return tuple(shlex.split(value))
    except ValueError:  # an unclosed quote
        return tuple(value.split())


def _health_check(value: object, path: FieldPath) -> Fields:
    """Return the given fields of a `DockerCheck`."""
    fields = _mapping(value, path)
    check: Fields = {
        f"{name}_s": parse_duration(_text(fields[name], (*path, name))) or 0.0
        for name in ("interval", "start_period", "start_interval")
        if name in fields
    }
    if _is_true(fields.get("disable")):
        check["test"] = ("NONE",)
    elif isinstance(test := fields.get("test"), str):
        check["test"] = ("CMD-SHELL", test)
    elif test:
        check["test"] = tuple(_texts(test, (*path, "test")))
    return check


def _env_files(value: object, path: FieldPath) -> list[str]:
    items = [value] if isinstance(value, str) else _list(value, path)
    return _texts([item.get("path") if isinstance(item, dict) else item for item in items], path)


def _names(value: object, path: FieldPath) -> list[str]:
    return [*value] if isinstance(value, dict) else [*map(with_names, _texts(value, path))]


def _network_aliases(value: object, path: FieldPath) -> dict[str, list[str]]:
    if not isinstance(value, dict):
        return {name: [] for name in _names(value, path)}
    return _each(
        value,
        path,
        lambda fields, at: _names(_mapping(fields, at).get("aliases"), (*at, "aliases")),
    )


def _ports(value: object, path: FieldPath) -> list[int]:
    """Return the target ports. Of a range, only the first matters."""
    ports = []
    for index, item in enumerate(_list(value, path)):
        text = _text(item.get("target") if isinstance(item, dict) else item, (*path, index))
        numbers = [part.partition("/")[0].partition("-")[0] for part in text.split(":")]
        if known := [int(number) for number in numbers if is_whole_number(number)]:
            ports.append(known[-1])
    return ports


def _mounts(value: object, path: FieldPath) -> dict[str, tuple[str, str, bool]]:
    """Return each mount's type, its source and whether it is read-only, by target."""
    mounts = {}
    for index, item in enumerate(_list(value, path)):
        item_path = (*path, index)
        if isinstance(item, dict):
            kind, source, target = (
                _text(item.get(key), (*item_path, key)) for key in ("type", "source", "target")
            )
            is_read_only = _is_true(item.get("read_only"))
        elif is_unknown(text := _text(item, item_path)):
            continue
        else:
            kind, source, target, is_read_only = _short_mount(text)
        name = with_names(source) if kind == "bind" else without_unset(source) or with_names(source)
        mounts[with_names(target)] = (kind or "volume", name, is_read_only)
    return mounts


def _short_mount(text: str) -> tuple[str, str, str, bool]:
    parts = text.split(":")
    if len(parts) == 1:
        return "volume", "", text, False
    if re.match(r"[A-Za-z]:[\\/][^:]*:/", text):  # a Windows path, like C:\data:/data
        parts[:2] = [f"{parts[0]}:{parts[1]}"]
    source, target, *options = parts
    is_bind = is_unknown(source) or source.startswith((".", "~")) or bool({*source} & {"/", "\\"})
    is_read_only = "ro" in ",".join(options).split(",")
    return "bind" if is_bind else "volume", source, target, is_read_only


def _file_targets(value: object, path: FieldPath) -> dict[str, str]:
    """Return the target of each config or secret, by source."""
    targets = {}
    for index, item in enumerate(_list(value, path)):
        fields = item if isinstance(item, dict) else {"source": item}
        source, target = (
            with_names(_text(fields.get(key), (*path, index, key))) for key in ("source", "target")
        )
        targets[source] = target or source
    return targets


def _count(value: object, path: FieldPath) -> int | None:
    if is_unknown(text := _text(value, path)):
        return None
    if not is_whole_number(text):
        raise StackSyntaxError(path, "expected a number", hint="Write it like `2`.")
    return int(text)


def _size(value: object, path: FieldPath) -> int | None:
    text = _text(value, path)
    if not text or is_unknown(text) or text != without_unset(text):
        return None
    try:
        return 0 if text == "0" else parse_size(text)
    except SpecError:
        raise StackSyntaxError(path, "expected a size", hint="Write it like `512M`.") from None


def _is_true(value: object) -> bool:
    return isinstance(value, str) and value.lower() in ("true", "yes", "on", "y")


def _each(value: object, path: FieldPath, convert: Callable[[object, FieldPath], Any]) -> Fields:
    return {key: convert(item, (*path, key)) for key, item in _mapping(value, path).items()}


def _mapping(value: object, path: FieldPath) -> Mapping[str, Any]:
    if value is None or isinstance(value, dict):
        return value or {}
    raise StackSyntaxError(path, "expected a mapping", hint="Write `name: value` on each line.")


def _list(value: object, path: FieldPath) -> list[Any]:
    if value is None or isinstance(value, list):
        return value or []
    raise StackSyntaxError(path, "expected a list", hint="Begin each item with `- `.")


def _texts(value: object, path: FieldPath) -> list[str]:
    return [_text(item, (*path, index)) for index, item in enumerate(_list(value, path))]


def _text(value: object, path: FieldPath) -> str:
    if value is None or isinstance(value, str):
        return value or ""
    hint = "Quote values that contain a colon and a space."
    raise StackSyntaxError(path, "expected a single value", hint=hint)
