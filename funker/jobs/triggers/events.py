"""Parses events, and matches them with subscribers. Pure.

Events arrive in the JSON format of CloudEvents 1.0. A function receives an event as an HTTP request
in binary content mode: the data is the body, and the attributes are headers such as `ce-type`.
"""

from __future__ import annotations

import base64
import binascii
import json
import re
from collections.abc import Mapping
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from typing import Any, NamedTuple
from urllib.parse import quote

from funker.protocol.messages import BYTES, JSON
from funker.spec import SpecError, Triggers
from funker.spec.parse.values import rfc3339

#: Limit on the total length of attribute values, which are sent in the call's header.
MAX_ATTRIBUTE_CHARS = 4096
#: Size limit for an event's key, because the key is stored in a database index.
MAX_KEY_BYTES = 2048

_is_name = re.compile(r"[a-z0-9]+").fullmatch
#: Characters that CloudEvents doesn't escape in headers: printable ASCII except space, " and %.
_SAFE = "".join(chr(code) for code in range(0x21, 0x7F) if chr(code) not in '"%')


class Event(NamedTuple):
    #: `id`, `source`, `type`, `specversion`, `time`, and the publisher's extension attributes.
    attributes: Mapping[str, str]
    content_type: str
    data: bytes

    @property
    def key(self) -> str:
        """The deduplication key: the event's source and ID."""
        return f"{self.attributes['source']}#{self.attributes['id']}"

    def headers(self) -> list[tuple[str, str]]:
        return [(f"ce-{name}", quote(text, _SAFE)) for name, text in self.attributes.items()]


def read_event(fields: Mapping[str, Any], *, id: str, source: str, now: float) -> Event:
    """Parse an event from JSON. `id`, `source` and `now` are defaults for missing attributes.

    Raises `SpecError`.
    """
    remaining_fields = {name: value for name, value in fields.items() if value is not None}
    content_type, data = _data(remaining_fields)
    time = rfc3339(datetime.fromtimestamp(now, UTC))
    attributes = {"specversion": "1.0", "id": id, "source": source, "time": time}
    for name, value in remaining_fields.items():
        if not _is_name(name):
            hint = "Use lower-case letters and digits."
            raise SpecError(name, "invalid name for an attribute", hint=hint)
        if not isinstance(value, str | int) or value == "":
            raise SpecError(name, f"{value!r} is not a string")
        attributes[name] = str(value).lower() if isinstance(value, bool) else str(value)
    if "type" not in attributes:
        raise SpecError(
            "type", "the event has no type", hint="Name what happened: `orders.created`."
        )
    if attributes["specversion"] != "1.0":
        raise SpecError(
            "specversion", f"{attributes['specversion']} is not supported", hint="Use 1.0."
        )
    if sum(map(len, attributes.values())) > MAX_ATTRIBUTE_CHARS:
        hint = "Move long values into the data."
        raise SpecError(
            "event", f"the attributes have more than {MAX_ATTRIBUTE_CHARS} characters", hint=hint
        )
    event = Event(attributes, content_type, data)
    if len(event.key.encode()) > MAX_KEY_BYTES:
        raise SpecError("id", f"id and source have more than {MAX_KEY_BYTES} bytes together")
    return event


def _data(fields: dict[str, Any]) -> tuple[str, bytes]:
    """Pop the data fields from an event, and return the content type and the encoded data."""
    content_type = fields.pop("datacontenttype", "")
    if not isinstance(content_type, str):
        raise SpecError("datacontenttype", f"{content_type!r} is not a string")
    if "data_base64" in fields:
        try:
            data = base64.b64decode(fields.pop("data_base64"), validate=True)
        except TypeError, ValueError, binascii.Error:
            raise SpecError("data_base64", "not valid base64") from None
        return content_type or BYTES, data
    if "data" not in fields:
        return content_type or JSON, b""
    data = fields.pop("data")
    # A string is used verbatim, unless the content type is JSON.
    is_json = not content_type or content_type.partition(";")[0].strip().lower().endswith(
        ("/json", "+json")
    )
    if isinstance(data, str) and not is_json:
        return content_type, data.encode()
    return content_type or JSON, json.dumps(data, separators=(",", ":")).encode()


def subscribers(type: str, functions: Mapping[str, Triggers]) -> list[str]:
    """Return the sorted names of the functions that subscribe to an event type."""
    return sorted(
        name
        for name, triggers in functions.items()
        if any(fnmatchcase(type, pattern) for pattern in triggers.subscribe)
    )
