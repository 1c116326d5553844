"""The standard types that JSON lacks, and that travel as its strings. Pure.

Each has a *tag*, which names the type. The tag of a time also has what ISO 8601 can't express, such
as `datetime|1|Europe/Berlin|`: its fold, its time zone, and the name of its offset. The list is
closed: no tag makes its reader import or call anything else.
"""

from __future__ import annotations

import binascii
import contextlib
import datetime
import re
import sys
from typing import Any

_DATA_URL = re.compile(r"data:[^,]*;base64,")
_DURATION = re.compile(
    r"(-?)P(?=.)(?:(\d+)Y)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d{1,6}))?S)?)?"
)


class Spelled:
    """A value of these types, with the text that another serializer has chosen for it."""

    def __init__(self, tag: str, text: str) -> None:
        self.tag = tag
        self.text = text

    def __repr__(self) -> str:
        return self.text  # orders the items of a set


def spelled(value: Any, text: str) -> Spelled | None:
    """Return the value with this text, or None if the text doesn't restore it."""
    if (tagged := to_text(value)) is None:
        return None
    tag = "utf8" if isinstance(value, bytes) else tagged[0]
    with contextlib.suppress(ValueError):
        if from_text(tag, text) == value:
            return Spelled(tag, text)
    return None


def to_text(value: Any) -> tuple[str, str] | None:
    """Return the tag and the text of a value, or None if it has none of these types."""
    if isinstance(value, Spelled):
        return value.tag, value.text
    if isinstance(value, bytes | bytearray):
        # An uploaded file has the content type that its sender gave it.
        media_type = getattr(value, "content_type", "application/octet-stream").partition(";")[0]
        data = binascii.b2a_base64(value, newline=False).decode()
        tag = "bytes" if isinstance(value, bytes) else "bytearray"
        return tag, f"data:{media_type};base64,{data}"
    if isinstance(value, datetime.datetime | datetime.time):
        return _time_tag(value), value.isoformat()
    if isinstance(value, datetime.date):
        return "date", value.isoformat()
    if isinstance(value, datetime.timedelta):
        return "timedelta", _iso_duration(value)
    # These modules are slow to import, and a value can only exist if its module is loaded.
    for tag, class_name in (("decimal", "Decimal"), ("uuid", "UUID")):
        if isinstance(value, getattr(sys.modules.get(tag), class_name, ())):
            return tag, str(value)  # a JSON number would lose digits
    return None


def from_text(tag: str, text: str) -> Any:
    """Return the value that `to_text` has described. Raises `ValueError`."""
    match tag.split("|", 3):
        case ["bytes" | "bytearray"] if prefix := _DATA_URL.match(text):
            data = binascii.a2b_base64(text[prefix.end() :], strict_mode=True)
            return data if tag == "bytes" else bytearray(data)
        case ["utf8"]:
            return text.encode()
        case ["date" | "datetime" | "time"]:
            return getattr(datetime, tag).fromisoformat(text)
        case ["datetime" | "time" as kind, fold, zone, offset_name]:
            return _in_zone(from_text(kind, text).replace(fold=int(fold)), zone, offset_name)
        case ["timedelta"] if parts := _DURATION.fullmatch(text):
            sign, *numbers, fraction = parts.groups("0")
            years, days, hours, minutes, seconds = map(int, numbers)
            days += 365 * years  # as pydantic counts them
            seconds += 3600 * hours + 60 * minutes
            duration = datetime.timedelta(days, seconds, int(fraction.ljust(6, "0")))
            return -duration if sign else duration
        case ["decimal"]:
            import decimal

            try:
                return decimal.Decimal(text)
            except decimal.InvalidOperation:
                pass
        case ["uuid"]:
            import uuid

            return uuid.UUID(text)
    raise ValueError(f"a text isn't a valid {tag:.40}")


def _time_tag(value: datetime.datetime | datetime.time) -> str:
    kind = "datetime" if isinstance(value, datetime.datetime) else "time"
    zone = value.tzinfo
    is_named = isinstance(zone, getattr(sys.modules.get("zoneinfo"), "ZoneInfo", ()))
    key = getattr(zone, "key", "") if is_named else ""
    offset_name = ""
    if isinstance(zone, datetime.timezone):
        is_default = zone.tzname(None) == datetime.timezone(zone.utcoffset(None)).tzname(None)
        offset_name = "" if is_default else zone.tzname(None)
    has_details = value.fold or key or offset_name
    return f"{kind}|{value.fold}|{key or ''}|{offset_name}" if has_details else kind


def _in_zone(value: Any, key: str, offset_name: str) -> Any:
    if offset_name:
        return value.replace(tzinfo=datetime.timezone(value.utcoffset(), offset_name))
    if not key:
        return value
    import zoneinfo

    try:
        return value.replace(tzinfo=zoneinfo.ZoneInfo(key))
    except (LookupError, OSError):
        raise ValueError(f"the time zone {key:.60} is unknown here: install `tzdata`") from None


def _iso_duration(duration: datetime.timedelta) -> str:
    sign = "-" if duration.days < 0 else ""
    duration = abs(duration)
    seconds = f"{duration.seconds}.{duration.microseconds:06}".rstrip("0").rstrip(".")
    days = f"{duration.days}D" if duration.days else ""
    return f"{sign}P{days}T{seconds}S"
