"""Converts arguments to the standard types of their annotations, by pydantic's rules. Pure."""

from __future__ import annotations

import re
from typing import Any, NamedTuple

from funker_runtime.codec.errors import InvalidArguments

_BOOLEANS = {
    **dict.fromkeys(("1", "on", "t", "true", "y", "yes"), True),
    **dict.fromkeys(("0", "off", "f", "false", "n", "no"), False),
}
FILE = "funker.client.files.File"
#: The scalar types by their full name, each with what an error says that an argument must be.
SCALARS = {
    "builtins.bool": "true or false (or 1, 0, yes, no, on, off)",
    "builtins.int": "an integer",
    "builtins.float": "a number",
    "builtins.str": "text",
    "builtins.bytes": "bytes, text or a data URL",
    "decimal.Decimal": "a decimal number",
    "uuid.UUID": "a UUID",
    "datetime.date": "a date, such as 2030-12-31",
    "datetime.datetime": "a time, such as 2030-12-31T09:30:00Z",
    "datetime.time": "a time of day, such as 09:30",
    "datetime.timedelta": "a duration, such as P1DT30M",
    FILE: "one file: a `funker.File`, an upload, or `@PATH` on the command line",
}
COLLECTIONS = (list, tuple, set, frozenset)


class PlainType(NamedTuple):
    """One of `SCALARS` or `COLLECTIONS`, or `dict`."""

    cls: type
    #: The types of a collection's items, or of a dict's keys and values. None accepts anything.
    items: PlainType | None = None
    keys: PlainType | None = None
    is_optional: bool = False
    #: The type of each item of a tuple with a fixed length.
    positions: tuple[PlainType | None, ...] = ()

    @property
    def is_file(self) -> bool:
        """Whether this is `funker.File`, or a collection of such files."""
        return hasattr((self.items or self).cls, "__funker_file__")

    def convert(self, name: str, value: Any) -> Any:
        """Return the argument `name`. Raises `InvalidArguments`, which quotes no value."""
        cls = self.cls
        if (type(value) is cls and not (self.items or self.keys or self.positions)) or (
            value is None and self.is_optional
        ):
            return value
        try:
            if cls is dict and isinstance(value, dict):
                return self._dict(name, value)
            if self.positions and isinstance(value, COLLECTIONS):
                pairs = enumerate(zip(self.positions, value, strict=True))
                return tuple(_converted(plain, f"{name}[{i}]", item) for i, (plain, item) in pairs)
            if cls in COLLECTIONS and isinstance(value, COLLECTIONS):
                return cls(_converted(self.items, f"each item of {name}", item) for item in value)
            if cls is not dict and cls not in COLLECTIONS:
                return _scalar(cls, value)
        except (ValueError, TypeError, OverflowError):
            pass
        default = "an object with distinct keys" if cls is dict else "a list"
        if self.positions:
            default = f"a list of {len(self.positions)} items"
        expected = SCALARS.get(f"{cls.__module__}.{cls.__name__}", default)
        raise InvalidArguments(f"invalid arguments: {name} must be {expected}")

    def _dict(self, name: str, value: dict[Any, Any]) -> dict[Any, Any]:
        keys = (_converted(self.keys, f"each key of {name}", key) for key in value)
        items = (_converted(self.items, f"each value of {name}", item) for item in value.values())
        if len(converted := dict(zip(keys, items, strict=True))) < len(value):
            raise ValueError
        return converted


def _converted(plain: PlainType | None, name: str, value: Any) -> Any:
    return value if plain is None else plain.convert(name, value)


def _scalar(cls: type, value: Any) -> Any:
    """Convert a value by way of its text, so that every source has the same rules."""
    if hasattr(cls, "__funker_file__"):
        from funker_runtime.codec.data_urls import decode_data_url

        return cls._convert(decode_data_url(value) if isinstance(value, str) else value)  # type: ignore[attr-defined]
    if cls is bytes and isinstance(value, bytes | bytearray):
        return value if isinstance(value, bytes) else bytes(value)  # a file keeps its name
    text = _text(value)
    if cls is str and not isinstance(value, bool | float):  # JSON has lost a float's spelling
        return text
    if cls is bytes and isinstance(value, str):
        from funker_runtime.codec.data_urls import decode_data_url

        data = decode_data_url(text)
        return data.encode() if isinstance(data, str) else data
    text = text.strip()
    if cls in (str, bytes) or not text.isascii():  # Python would accept the digits of all scripts
        raise ValueError
    if cls is bool:
        if text.lower() not in _BOOLEANS:
            raise ValueError
        return _BOOLEANS[text.lower()]
    if cls is int:
        is_whole = isinstance(value, float) and value.is_integer()
        if is_whole and abs(value) >= 2**53:  # reading its JSON may have rounded it
            raise ValueError
        return int(value) if is_whole else int(re.sub(r"\.0+$", "", text))
    if cls is float:  # an integer is a valid `float`, and so stays as it was sent
        return int(text) if re.fullmatch(r"0|-?[1-9]\d*", text) else float(text)
    from funker.util import standard_types

    converted = standard_types.from_text(cls.__name__.lower(), text)
    if cls.__name__ == "Decimal" and not converted.is_finite():
        raise ValueError
    return converted


def _text(value: Any) -> str:
    if isinstance(value, bytes | bytearray):
        return value.decode("utf-8-sig")
    if isinstance(value, str | int | float):
        return str(value)
    from funker.util import standard_types

    if (tagged := standard_types.to_text(value)) is None:
        raise ValueError
    return tagged[1]
