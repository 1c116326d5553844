"""Splits a value into plain JSON and its types, and joins the two again. Pure.

    {"total": Decimal("9.90"), "size": (2, 3)}
    ↔  {"total": "9.90", "size": [2, 3]}  and  [[1, 0, ["decimal"]], [1, 1, ["tuple"]]]

Each string, array and object of the JSON has a tag, which is empty if it stands for itself. The
tags are grouped into *columns*, by their depth and by their position in the nearest small object or
tuple. A column is listed as `[depth, position, tags]`, with its tags in the order of the document,
or with one tag if all are the same. So the types of a table don't grow with its rows.
"""

from __future__ import annotations

import importlib
import itertools
import json
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Any

Types = list[list[Any]]

#: A larger object or tuple isn't a record, so its members share a column.
_MAX_RECORD_LENGTH = 100
#: The positions of the columns with a dict's keys, and with their formats: `json` for JSON in a
#: string, and a space for each one that was appended to make the key unique.
_KEY, _KEY_FORMAT = -1, -2
_LITERALS = (int, float, bool, type(None))
_COLLECTIONS: dict[str, Any] = {"tuple": tuple, "set": set, "frozenset": frozenset}


class Unsupported(TypeError):
    """Raised for a part of a value. `reason` continues the sentence "… is a T"."""

    def __init__(self, value: Any, reason: str = "") -> None:
        self.value = value
        self.reason = reason
        #: Each container from the outermost on, with the index or key that leads to the part.
        self.path: list[tuple[Any, Any]] = []

    def __str__(self) -> str:
        name = type(self.value).__name__
        default = f"Object of type {name} is not JSON serializable"
        return f"there is a {name}{self.reason}" if self.reason else default


class Splitter:
    """Converts values to JSON values, and collects their `types`. Subclasses add other classes."""

    def __init__(self) -> None:
        self._columns: dict[tuple[int, int], list[str]] = defaultdict(list)

    @property
    def types(self) -> Types:
        return [
            [*column, tags if len({*tags}) > 1 else tags[:1]]
            for column, tags in self._columns.items()
            if any(tags)
        ]

    def substitute(self, value: Any) -> tuple[str, Any] | None:
        """Return a tag and the value to send in place of this one, or None to send the value.

        A substitute with a tag is a dict. With an empty tag, no part of it keeps its type.
        """
        raise NotImplementedError

    def in_order(self, items: Any) -> list[Any]:
        """Return a set's items in a reproducible order, so that equal sets give equal JSON."""
        try:
            return sorted(items)
        except (TypeError, ArithmeticError):
            return sorted(items, key=repr)

    def split(self, value: Any, depth: int = 0, position: int = 0, *, is_typed: bool = True) -> Any:
        """Return the JSON value. Raises `Unsupported`, and `RecursionError` for a cycle."""
        if type(value) in _LITERALS:
            if type(value) is float and value - value != 0:
                raise Unsupported(value, f" that isn't finite ({value})")
            return value
        tag = ""
        if type(value) not in (str, list, dict) and (substitute := self.substitute(value)):
            tag, value = substitute
            if not tag:
                return self.split(value, depth, position, is_typed=False)
        if isinstance(value, int | float):  # a subclass
            return self.split(float(value) if isinstance(value, float) else int(value))
        if hasattr(type(value), "__funker_file__"):
            tag, value = "file", value.reference()
        elif isinstance(value, Mapping):
            tag = tag or ("" if all(type(key) is str for key in value) else "dict")
        elif isinstance(value, tuple | set | frozenset):
            tag = next(name for name, cls in _COLLECTIONS.items() if isinstance(value, cls))
            value = value if tag == "tuple" else self.in_order(value)
        elif not isinstance(value, str | list):
            from funker.util import standard_types  # it imports `datetime`

            if (tagged := standard_types.to_text(value)) is None:
                raise Unsupported(value)
            tag, value = tagged
        tag = tag if is_typed else ""
        self._columns[depth, position].append(tag)
        if isinstance(value, str):
            return value
        return self._members(value, tag, depth + 1, position, is_typed=is_typed)

    def _members(self, value: Any, tag: str, depth: int, position: int, *, is_typed: bool) -> Any:
        is_object = isinstance(value, Mapping)
        positions = _positions(len(value), tag, position, is_object=is_object)
        members: dict[Any, Any] = {}
        key = None
        try:
            for key, item in value.items() if is_object else enumerate(value):
                is_text = type(key) is str and tag != "dict"
                name = self._name(key, tag, depth, members) if is_object and not is_text else key
                members[name] = self.split(item, depth, next(positions), is_typed=is_typed)
        except Unsupported as error:
            error.path.insert(0, (value, key))
            raise
        return members if is_object else [*members.values()]

    def _name(self, key: Any, tag: str, depth: int, taken: Container[str]) -> str:
        """Return the text of a dict's key. The keys of a dict without a tag take no columns."""
        splitter = self if tag == "dict" else type(self)()
        name = splitter.split(key, depth, _KEY)
        if isinstance(name, dict) and not splitter._columns[depth, _KEY][-1]:
            raise Unsupported(key, " as the key of a dict")
        key_format = "" if isinstance(name, str) else "json"
        text = json.dumps(name, separators=(",", ":")) if key_format else name
        while text in taken:  # keys such as 1 and "1" have the same text
            text += " "
            key_format += " "
        splitter._columns[depth, _KEY_FORMAT].append(key_format)
        return str(text)


def join(value: Any, types: Types, classes: Mapping[str, Any] = _COLLECTIONS) -> Any:
    """Return the value that a `Splitter` has split. Raises `ValueError`.

    `classes` has the constructors for the tags of arrays, and of substitutes.
    """
    from funker.util import standard_types

    def load(node: Any, depth: int, position: int) -> Any:
        if type(node) in _LITERALS:
            return node
        tag = next(columns.get((depth, position), untagged))
        if type(node) is str:
            return standard_types.from_text(tag, node) if tag else node
        depth += 1
        positions = _positions(len(node), tag, position, is_object=type(node) is dict)
        if type(node) is dict:
            members = {
                load_key(name, depth) if tag == "dict" else name: load(item, depth, next(positions))
                for name, item in node.items()
            }
            if tag == "file":  # by name, because that module imports this one
                return importlib.import_module("funker.client.files").File._restore(members)
            return members if tag in ("", "dict") else classes[tag](members)
        items = [load(item, depth, next(positions)) for item in node]
        # Models travel as objects, which a set can't contain.
        is_list = not tag or (tag != "tuple" and not _are_hashable(items))
        return items if is_list else classes[tag](items)

    def load_key(name: str, depth: int) -> Any:
        key_format = next(columns.get((depth, _KEY_FORMAT), untagged))
        name = name[: len(name) - key_format.count(" ")]
        return load(json.loads(name) if key_format.strip() else name, depth, _KEY)

    untagged = itertools.repeat("")
    try:
        columns = {(depth, at): itertools.cycle(tags or [""]) for depth, at, tags in types}
        return load(value, 0, 0)
    except (TypeError, LookupError, AttributeError, OverflowError, RecursionError) as error:
        raise ValueError(f"the types don't match the JSON ({error!r:.100})") from None


def _positions(length: int, tag: str, inherited: int, *, is_object: bool) -> Iterator[int]:
    """Yield the position of each member of a container, which is at the position `inherited`."""
    is_record = (tag != "dict" if is_object else tag == "tuple") and length <= _MAX_RECORD_LENGTH
    return itertools.count() if is_record else itertools.repeat(inherited)


def _are_hashable(items: Iterable[Any]) -> bool:
    try:
        hash(tuple(items))
    except TypeError:
        return False
    return True
