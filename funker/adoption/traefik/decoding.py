"""Converts Traefik labels to JSON that Traefik's HTTP provider is certain to accept. Pure.

The provider rejects its whole document for one unknown option, ill-typed value or empty section.
Messages name labels but never quote their values, which may be secrets.
"""

from __future__ import annotations

import re
from typing import Any

from funker.adoption.finding import Finding
from funker.adoption.traefik.label_tree import BOOLEANS, LabelNode, is_index, split_list
from funker.adoption.traefik.schema import (
    Kind,
    ListOf,
    MapOf,
    Scalar,
    Section,
    Since,
    Switch,
    Untyped,
    Version,
)

_MAX_INT64 = 2**63 - 1
_MAX_NAME_LENGTH = 128  # YAML limits a key to 1,024 characters, and JSON escapes one with six
_NESTED_LISTS_SINCE = (3, 3, 4)  # has the same decoder as 3.7, which keeps them intact
_NS_PER_UNIT = {"ns": 1, "us": 1e3, "µs": 1e3, "ms": 1e6, "s": 1e9, "m": 60e9, "h": 3600e9}

_INTEGER = re.compile(r"[+-]?[0-9]{1,19}")
_DURATION_PART = re.compile(r"([0-9]{1,19}(?:\.[0-9]{0,19})?|\.[0-9]{1,19})(ns|us|µs|ms|s|m|h)")
_DURATION = re.compile(rf"[+-]?(?:{_DURATION_PART.pattern})+")
# Traefik reads the document as YAML, which has no surrogate pairs, and forbids or folds some
# characters that JSON leaves unescaped. U+2551 is Traefik's internal separator of list items.
_UNSAFE_CHARACTER = re.compile(r"[\x7f-\x9f\u2028\u2029\u2551\ud800-\udfff\ufeff\ufffe-\U0010ffff]")


class CopyError(Exception):
    """Something in the labels can't be copied faithfully."""

    def __init__(self, problem: str, fix: str = "") -> None:
        super().__init__(problem)
        self.finding = Finding(problem, fix)


def decode(node: LabelNode, kind: Kind, version: Version | None) -> Any:
    """Return a node as JSON, or None if it is switched off. Raises `CopyError`."""
    match kind:
        case Since():
            if version is None or kind.is_in(version):
                return decode(node, kind.kind, version)
            if kind.before is not None:
                return decode(node, kind.before, version)
            needed = ".".join(map(str, kind.version))
            raise _invalid(node, f"needs Traefik {needed}", "Remove it, or update Traefik")
        case Scalar():
            return _decode_scalar(node, kind)
        case Untyped():
            return _decode_plugin(node, version)
        case Switch():
            options = _decode_section(node, kind, version)
            return options if node.value.lower() in ("", "true") else None
        case _ if not node.children:
            raise _invalid(node, "is incomplete", "Add an option to its name, or remove it")
        case Section():
            return _decode_section(node, kind, version)
        case MapOf():
            return {decode_name(child): decode(child, kind.entry, version) for child in node}
        case ListOf():
            if not all(is_index(child.name) for child in node):
                raise _invalid(node, "has no index", f"Write {node.label}[0]")
            return [decode(child, kind.item, version) for child in node]


def decode_name(node: LabelNode) -> str:
    """Return a name that the user chose. Raises `CopyError`."""
    name = node.name
    is_malformed = not name or "." in name or name.startswith("[")
    if is_malformed or len(name) > _MAX_NAME_LENGTH or _UNSAFE_CHARACTER.search(name):
        raise _invalid(node, "has a name that Funker can't copy", "Use a short, plain name")
    return name


def parse_integer(text: str) -> int | None:
    """Return the value of a 64-bit integer, or None if the text is something else."""
    return int(text) if _INTEGER.fullmatch(text) and abs(int(text)) <= _MAX_INT64 else None


def _decode_section(node: LabelNode, section: Section, version: Version | None) -> dict[str, Any]:
    options = {}
    for key, child in node.children.items():
        if key not in section.options:
            raise _invalid(child, "is not a Traefik option that Funker knows", "Check its spelling")
        name, kind = section.options[key]
        if (value := decode(child, kind, version)) is not None:
            options[name] = value
    # What remains of a section with only disabled options would be an empty one.
    if not options and not isinstance(section, Switch):
        raise _invalid(node, "has no option that is enabled", "Enable one, or remove it")
    return options


def _decode_scalar(node: LabelNode, kind: Scalar) -> object:
    text = _text(node)
    value: object
    match kind:
        case Scalar.TEXT:
            value = text
        case Scalar.LIST:
            value = split_list(text)
        case Scalar.BOOLEAN:
            value = BOOLEANS.get(text)
        case Scalar.INTEGER:
            value = parse_integer(text)
        case Scalar.DURATION:
            value = None if parse_duration(text) is None else text
    if value is None or node.children:
        raise _invalid(node, f"must be one label with {kind.value}", "Correct it")
    return value


def parse_duration(text: str) -> float | None:
    """Return the seconds of a duration in Go's syntax, without its sign. None if it is invalid."""
    if (seconds := parse_integer(text)) is not None:
        return abs(seconds)
    if not _DURATION.fullmatch(text):
        return None
    parts = _DURATION_PART.findall(text)
    nanoseconds = sum(float(number) * _NS_PER_UNIT[unit] for number, unit in parts)
    return nanoseconds / 1e9 if nanoseconds < _MAX_INT64 / 2 else None


def _decode_plugin(node: LabelNode, version: Version | None) -> dict[str, object]:
    options = {decode_name(child): _decode_untyped(child) for child in node}
    if version is None or version < _NESTED_LISTS_SINCE[: len(version)]:
        for child in node:
            if isinstance(options[child.name], dict) and _list_depth(child) > 1:
                raise _invalid(
                    child,
                    "has nested lists, which the HTTP provider of older Traefik versions garbles",
                    "Define the middleware in Traefik's file provider",
                )
    return options


def _list_depth(node: LabelNode) -> int:
    return int(is_index(node.name)) + max(map(_list_depth, node), default=0)


def _decode_untyped(node: LabelNode) -> object:
    if not node.children:
        return _text(node)
    if not any(is_index(child.name) for child in node):
        return {decode_name(child): _decode_untyped(child) for child in node}
    items = [_decode_untyped(child) for child in node]
    is_uniform = {type(item) for item in items} in ({str}, {dict})
    if not is_uniform or not all(is_index(child.name) for child in node):
        raise _invalid(node, "is a list with items of different kinds", "Correct it")
    return items


def _text(node: LabelNode) -> str:
    if unsafe := _UNSAFE_CHARACTER.search(node.value):
        problem = f"contains U+{ord(unsafe[0]):04X}, which Traefik's HTTP provider can't read"
        raise _invalid(node, problem, "Remove that character")
    return node.value


def _invalid(node: LabelNode, problem: str, fix: str) -> CopyError:
    return CopyError(f"the label {node.label} {problem}", fix)
