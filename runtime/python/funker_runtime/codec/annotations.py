"""Inspects type annotations to find the parameters that take files, text or plain types."""

from __future__ import annotations

import io
import types
import typing
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from funker_runtime.codec.plain_types import COLLECTIONS, SCALARS, PlainType

_FILE_TYPES = (typing.BinaryIO, typing.IO, typing.IO[bytes], typing.IO[Any])
_ABSTRACT_TYPES: dict[type, type] = {Sequence: list, Mapping: dict}
_UNION_TYPES = (typing.Union, types.UnionType)


def parameter_types(function: Any) -> dict[str, Any]:
    """Return the types of the function's parameters. An annotation that can't resolve is None."""
    names = dict(function.__globals__)
    annotations = raw_annotations(function)
    return {name: _evaluated(annotation, names) for name, annotation in annotations.items()}


def raw_annotations(function: Any) -> dict[str, Any]:
    """Return the function's annotations, each as a type or as its source text."""
    try:
        return function.__annotations__  # type: ignore[no-any-return]
    except NameError:  # Python 3.14 evaluates them here, and some names are type-only imports
        from annotationlib import Format, get_annotations

        return get_annotations(function, format=Format.STRING)


def is_file(annotation: Any) -> bool:
    """Return whether an annotation means a readable binary file."""
    return _all_match(annotation, _is_file)


def is_text(annotation: Any) -> bool:
    """Return whether an annotation means `str`."""
    return _all_match(annotation, lambda member: member is str)


def plain_type(annotation: Any) -> PlainType | None:
    """Return the type if it is a standard scalar, a collection or a dict, or an optional one."""
    members = _members(annotation)
    required = [member for member in members if member is not types.NoneType]
    if len(required) != 1:
        return None
    is_optional = types.NoneType in members
    origin = typing.get_origin(required[0]) or required[0]
    if not isinstance(origin, type):
        return None
    cls = _ABSTRACT_TYPES.get(origin, origin)
    arguments = [*map(plain_type, typing.get_args(required[0])), None, None]
    if cls is dict:
        return PlainType(dict, arguments[1], arguments[0], is_optional)
    if cls is tuple and typing.get_args(required[0])[1:] != (...,):
        return PlainType(tuple, is_optional=is_optional, positions=tuple(arguments[:-2]))
    if cls in COLLECTIONS:
        return PlainType(cls, arguments[0], is_optional=is_optional)
    is_scalar = f"{cls.__module__}.{cls.__name__}" in SCALARS
    return PlainType(cls, is_optional=is_optional) if is_scalar else None


def _evaluated(annotation: Any, names: dict[str, Any]) -> Any:
    """A type-only import resolves to that name in `typing`, or to `typing`."""
    holder = types.SimpleNamespace(__annotations__={"it": annotation})
    while True:
        try:
            return typing.get_type_hints(holder, {}, names)["it"]
        except NameError as error:  # Python 3.14 copies `names`, so `__missing__` wouldn't work
            if not error.name or error.name in names:
                return None
            names[error.name] = getattr(typing, error.name, typing)
        except Exception:  # noqa: BLE001 - evaluating a string annotation can raise anything
            return None


def _all_match(annotation: Any, matches: Callable[[Any], bool]) -> bool:
    """Return whether the type matches or, for a union, whether every member except None does."""
    members = [member for member in _members(annotation) if member is not types.NoneType]
    return bool(members) and all(map(matches, members))


def _members(annotation: Any) -> list[Any]:
    """Return the members of a union, or else the type itself, with aliases resolved."""
    for alias in ("__value__", "__supertype__"):  # `type X = …`, NewType
        if hasattr(annotation, alias):
            return _members(getattr(annotation, alias))
    if typing.get_origin(annotation) not in _UNION_TYPES:
        return [annotation]
    return [member for option in typing.get_args(annotation) for member in _members(option)]


def _is_file(annotation: Any) -> bool:
    if annotation in _FILE_TYPES:
        return True
    is_binary = isinstance(annotation, type) and issubclass(annotation, io.IOBase)
    return (
        is_binary and annotation in vars(io).values() and not issubclass(annotation, io.TextIOBase)
    )
