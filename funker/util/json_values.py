"""Converts the classes that a call's receiver can't restore, such as models and enums, to JSON.

Each value gets the form from which a `funker.typed` handler restores it. Types are looked up in
`sys.modules` instead of being imported: a value can only exist if its module is loaded.
"""

from __future__ import annotations

import contextlib
import functools
import math
import sys
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from funker.util.typed_json import Splitter

#: Why a value that pydantic's JSON mode refuses can't be sent in its Python mode either.
_BINARY_BESIDE_SERIALIZER = (
    "a serializer for JSON fails, or can't run because a `bytes` field isn't UTF-8. Declare binary "
    "fields as `Base64Bytes`"
)


class BinaryBesideSerializer(ValueError):
    """Raised if neither of pydantic's modes can serialize a value. The message quotes none."""


class AsJson:
    """A value that is sent as JSON even if it is a string, which would otherwise be plain text."""

    def __init__(self, value: Any) -> None:
        self.value = value


class CallSplitter(Splitter):
    """Sends other classes as plain JSON, because decoding a call never imports anything."""

    def substitute(self, value: Any) -> tuple[str, Any] | None:
        for module_name, class_name, convert in _CONVERSIONS:
            if isinstance(value, getattr(sys.modules.get(module_name), class_name, ())):
                return "", convert(value)
        is_builtin = isinstance(value, str | int | float | Mapping | list | tuple)
        if is_builtin or not hasattr(type(value), "__dataclass_fields__"):
            return None
        fields = sys.modules["dataclasses"].fields(value)
        return "", {field.name: getattr(value, field.name) for field in fields}


def to_json_value(value: Any) -> Any:
    """Return a value that consists of JSON values only. Raises `TypeError` or `ValueError`."""
    return CallSplitter().split(value, is_typed=False)


def has_secret(value: Any) -> bool:
    """Whether the value contains one of pydantic's secrets, which a model masks in its JSON."""
    if hasattr(type(value), "get_secret_value"):
        return True
    if hasattr(type(value), "__pydantic_fields_set__"):
        value = value.model_dump()
    elif hasattr(type(value), "__dataclass_fields__"):
        value = [getattr(value, field.name) for field in sys.modules["dataclasses"].fields(value)]
    items = [*value.values()] if isinstance(value, Mapping) else value
    return isinstance(items, list | tuple | set | frozenset) and any(map(has_secret, items))


def pydantic_fields(dump: Callable[..., Any], core_schema: Any) -> Any:
    """Serialize with pydantic's `dump`, if possible in its JSON mode. Raises `ValueError`."""
    try:
        return _with_exact_values(dump(mode="json"), dump)
    except ValueError:  # the JSON mode refuses `bytes` that aren't UTF-8
        fields = dump()
    for serializer in _own_serializers(core_schema):
        # One with an `info` argument can depend on the mode, too.
        if "json" in serializer.get("when_used", "") or serializer.get("info_arg"):
            raise BinaryBesideSerializer(_BINARY_BESIDE_SERIALIZER)
    return _with_text_for_bytes(fields)


def _with_exact_values(fields: Any, dump: Callable[[], Any]) -> Any:
    """Undo the losses of pydantic's JSON mode in `fields`. `dump` serializes in the Python mode.

    `bytes` whose text would be taken for a data URL are restored, and so is a NaN or an infinity of
    the type `Any`, which has become null. Nothing else is taken from the Python mode, because it
    skips the serializers that are for JSON only, which may mask a field.
    """

    def may_have_changed(value: Any) -> bool:
        return value.startswith("data:") if type(value) is str else value is None

    def restored(value: Any, original: Any) -> Any:
        if isinstance(value, dict) and isinstance(original, dict):
            return {key: restored(item, original.get(key)) for key, item in value.items()}
        if isinstance(value, list) and isinstance(original, list | tuple):
            return [*map(restored, value, original)] if len(value) == len(original) else value
        if not may_have_changed(value):
            return value
        if value is None:
            return original if isinstance(original, float) and not math.isfinite(original) else None
        return original if isinstance(original, bytes) and original == value.encode() else value

    return restored(fields, dump()) if _contains(fields, may_have_changed) else fields


def _with_text_for_bytes(fields: Any) -> Any:
    """Convert the `bytes` of pydantic's Python mode as its JSON mode does, where that is exact."""
    if isinstance(fields, dict):
        return {key: _with_text_for_bytes(item) for key, item in fields.items()}
    if isinstance(fields, list | tuple):
        return [*map(_with_text_for_bytes, fields)]
    if isinstance(fields, bytes) and not fields.startswith(b"data:"):
        with contextlib.suppress(UnicodeDecodeError):
            return fields.decode()
    return fields


def _own_serializers(core_schema: Any) -> Iterator[Mapping[str, Any]]:
    """Yield the schemas of a type's serializer functions, except those of pydantic itself."""
    if isinstance(core_schema, dict):
        serializer = core_schema.get("serialization")
        function = serializer.get("function") if isinstance(serializer, dict) else None
        if callable(function) and not str(getattr(function, "__module__", "")).startswith(
            "pydantic"
        ):
            yield core_schema["serialization"]
        core_schema = [*core_schema.values()]
    for item in core_schema if isinstance(core_schema, list | tuple) else ():
        yield from _own_serializers(item)


def _contains(value: Any, matches: Callable[[Any], bool]) -> bool:
    if isinstance(value, dict | list | tuple):
        items = value.values() if isinstance(value, dict) else value
        return any(_contains(item, matches) for item in items)
    return matches(value)


def lost_field(value: Any) -> str:
    """Return a model's excluded field that its receiver would replace with the default, or ""."""
    if hasattr(type(value), "__pydantic_fields_set__"):
        for name, field in type(value).model_fields.items():
            is_optional = field.exclude and not field.is_required()
            is_set = is_optional and name in value.model_fields_set
            if is_set and (getattr(value, name) == field.default) is not True:
                return f"{type(value).__name__}.{name}"
        value = vars(value)
    elif hasattr(type(value), "__dataclass_fields__"):
        value = [getattr(value, field.name) for field in sys.modules["dataclasses"].fields(value)]
    items = [*value.values()] if isinstance(value, Mapping) else value
    if not isinstance(items, list | tuple | set | frozenset):
        return ""
    return next(filter(None, map(lost_field, items)), "")


def _model_fields(model: Any) -> Any:
    if not hasattr(model, "model_dump"):  # pydantic 1
        return model.dict(by_alias=True)
    dump = functools.partial(model.model_dump, by_alias=True)
    try:
        return pydantic_fields(dump, model.__pydantic_core_schema__)
    except BinaryBesideSerializer as error:
        raise ValueError(f"{type(model).__name__}: {error}") from None


def _numpy_scalar(scalar: Any) -> Any:
    value = scalar.item()
    if scalar.dtype.kind not in "Mm" or not isinstance(value, int):
        return value
    # Python's types can't hold this unit, such as nanoseconds, so `item` has returned a count.
    if scalar.dtype.kind == "M":
        exact = scalar.astype("datetime64[us]")
        return (
            exact.item() if exact == scalar and not isinstance(exact.item(), int) else str(scalar)
        )
    unit = sys.modules["numpy"].datetime_data(scalar.dtype)[0]
    if unit in ("ns", "ps", "fs", "as") and (exact := scalar.astype("timedelta64[us]")) == scalar:
        return exact.item()
    raise ValueError(f"a {scalar.dtype} isn't a whole number of microseconds")


def _numpy_array(array: Any) -> Any:
    if array.dtype.kind not in "Mm" or hasattr(array, "mask"):
        return array.tolist()
    return [*array] if array.ndim else array[()]


#: Module, class, and the conversion of its instances. The first matching row applies.
_CONVERSIONS: tuple[tuple[str, str, Callable[[Any], Any]], ...] = (
    (__name__, "AsJson", lambda wrapper: wrapper.value),
    ("enum", "Enum", lambda member: member.value),
    ("pathlib", "PurePath", str),
    ("pydantic.main", "BaseModel", _model_fields),
    ("pydantic.networks", "AnyUrl", str),
    *(
        ("ipaddress", f"IPv{version}{kind}", str)  # an interface is an address
        for version in (4, 6)
        for kind in ("Address", "Network")
    ),
    ("numpy", "generic", _numpy_scalar),
    ("numpy", "ndarray", _numpy_array),
)
