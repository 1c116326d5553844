"""Converts dates, enums, dataclasses, pydantic models and similar values to JSON values.

Each value gets the form from which a `funker.typed` handler restores it. Types are looked up in
`sys.modules` instead of being imported: a value can only exist if its module is loaded.
"""

from __future__ import annotations

import binascii
import contextlib
import math
import sys
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from funker.util import fast_json

_JSON_SCALARS = (str, int, float, bool, type(None))
#: Why a value that pydantic's JSON mode refuses can't be sent in its Python mode either.
BINARY_BESIDE_SERIALIZER = (
    "a serializer for JSON fails, or can't run because a `bytes` field isn't UTF-8. Declare binary "
    "fields as `Base64Bytes`"
)


class AsJson:
    """A value that is sent as JSON even if it is a string, which would otherwise be plain text."""

    def __init__(self, value: Any) -> None:
        self.value = value


def dumps(value: object) -> bytes:
    """Serialize to compact JSON. Raises `TypeError`, `ValueError` (NaN) or `RecursionError`."""
    try:
        return fast_json.dumps(value)
    except TypeError:
        return fast_json.dumps(to_json_value(value))


def to_json_value(value: Any) -> Any:
    """Return a value that consists of JSON values only. Raises `TypeError` or `ValueError`."""
    if type(value) in _JSON_SCALARS:
        return value
    for module_name, class_name, convert in _CONVERSIONS:
        cls = getattr(sys.modules.get(module_name), class_name, None)
        if isinstance(cls, type) and isinstance(value, cls):
            return to_json_value(convert(value))
    if isinstance(value, _JSON_SCALARS):
        return value
    if isinstance(value, Mapping):
        return {_to_key(key): to_json_value(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [to_json_value(item) for item in value]
    if hasattr(type(value), "__dataclass_fields__"):
        fields = sys.modules["dataclasses"].fields(value)
        return {field.name: to_json_value(getattr(value, field.name)) for field in fields}
    raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")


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


def with_exact_values(fields: Any, dump: Callable[[], Any], *, keeps_nan: bool = False) -> Any:
    """Undo the losses of pydantic's JSON mode in `fields`. `dump` serializes in the Python mode.

    `bytes` whose text would be taken for a data URL are restored, and with `keeps_nan`, so is a NaN
    or an infinity of the type `Any`, which has become null. Nothing else is taken from the Python
    mode, because it skips the serializers that are for JSON only, which may mask a field.
    """

    def may_have_changed(value: Any) -> bool:
        return value.startswith("data:") if type(value) is str else keeps_nan and value is None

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


def with_text_for_bytes(fields: Any) -> Any:
    """Convert the `bytes` of pydantic's Python mode as its JSON mode does, where that is exact."""
    if isinstance(fields, dict):
        return {key: with_text_for_bytes(item) for key, item in fields.items()}
    if isinstance(fields, list | tuple):
        return [*map(with_text_for_bytes, fields)]
    if isinstance(fields, bytes) and not fields.startswith(b"data:"):
        with contextlib.suppress(UnicodeDecodeError):
            return fields.decode()
    return fields


def own_serializers(core_schema: Any) -> Iterator[Mapping[str, Any]]:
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
        yield from own_serializers(item)


def is_json_only(serializer: Mapping[str, Any]) -> bool:
    return "json" in serializer.get("when_used", "")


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


def _to_key(key: object) -> object:
    if not isinstance(converted := to_json_value(key), _JSON_SCALARS):
        raise TypeError(f"a {type(key).__name__} can't be the key of a JSON object")
    return converted


def _data_url(data: bytes) -> str:
    # An uploaded file has the content type that its sender gave it.
    media_type = getattr(data, "content_type", "application/octet-stream").partition(";")[0]
    return f"data:{media_type};base64,{binascii.b2a_base64(data, newline=False).decode()}"


def _iso_duration(duration: Any) -> str:
    sign = "-" if duration.days < 0 else ""
    duration = abs(duration)
    seconds = f"{duration.seconds}.{duration.microseconds:06}".rstrip("0").rstrip(".")
    days = f"{duration.days}D" if duration.days else ""
    return f"{sign}P{days}T{seconds}S"


def _sorted_items(items: Any) -> list[Any]:
    """Return a set's items in a reproducible order, so that equal sets give equal JSON."""
    try:
        return sorted(items)
    except TypeError:
        return sorted(items, key=repr)


def _model_fields(model: Any) -> Any:
    if not hasattr(model, "model_dump"):  # pydantic 1
        return model.dict(by_alias=True)
    try:
        fields = model.model_dump(mode="json", by_alias=True)
    except ValueError:  # the JSON mode refuses `bytes` that aren't UTF-8
        if any(map(is_json_only, own_serializers(model.__pydantic_core_schema__))):
            raise ValueError(f"{type(model).__name__}: {BINARY_BESIDE_SERIALIZER}") from None
        return model.model_dump(by_alias=True)
    return with_exact_values(fields, lambda: model.model_dump(by_alias=True))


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
    ("datetime", "date", lambda day: day.isoformat()),  # includes `datetime`
    ("datetime", "time", lambda time: time.isoformat()),
    ("datetime", "timedelta", _iso_duration),
    ("decimal", "Decimal", str),  # a JSON number would lose digits
    ("uuid", "UUID", str),
    ("pathlib", "PurePath", str),
    ("builtins", "bytes", _data_url),
    ("builtins", "bytearray", _data_url),
    ("builtins", "set", _sorted_items),
    ("builtins", "frozenset", _sorted_items),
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
