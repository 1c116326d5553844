"""The one encoding of Python values in arguments, results, events and signals. Pure.

The body is plain JSON, which any program can read. If a value has types that JSON lacks, the
content type lists them (see `funker.util.typed_json`), compressed and in URL-safe base64:

    application/json; funker-types=eJyLjjbUMdCJVkpJTc7MTcxRio2NBQA3vgX1

Plain JSON values have no such parameter, and import nothing further.
"""

from __future__ import annotations

from typing import Any

from funker.protocol.errors import ProtocolError
from funker.protocol.messages import JSON, media_type
from funker.protocol.type_parameter import types_of
from funker.util import fast_json

#: Maximum length of the types, which share a call's header of 16 KiB with its other fields.
MAX_TYPES_CHARS = 8000
#: Stands for types that exceed this length. Readers that need them refuse the value.
TOO_MANY_TYPES = "too-many"
TOO_MANY_TYPES_PROBLEM = (
    "the value mixes types such as decimals, dates and text in too many ways. Give the items of "
    "each list the same types, or convert them to JSON values"
)
#: Precedes the types of an item of a stream. No JSON text contains this character.
ITEM_TYPES_SEPARATOR = b"\0"

_SCALARS = frozenset((str, int, float, bool, type(None)))


def plain_json(value: Any, *, needs_types: bool = True) -> bytes | None:
    """Return the JSON of a value that JSON alone restores, and None for any other value.

    Without `needs_types`, the result may also be the JSON of a value with tuples and the like.
    """
    try:
        body = fast_json.dumps(value)  # first, because it detects cycles
    except (TypeError, ValueError, RecursionError):
        return None
    # The encoder also accepts tuples, subclasses, and keys that aren't text.
    pending = [value] if needs_types else []
    for container in pending:
        cls = type(container)
        if cls is dict:
            for key, item in container.items():
                if type(key) is not str:
                    return None
                if type(item) not in _SCALARS:
                    pending.append(item)
        elif cls is list:
            pending += [item for item in container if type(item) not in _SCALARS]
        elif cls not in _SCALARS:
            return None
    return body


def split(value: Any) -> tuple[bytes, str]:
    """Return a value's JSON and its types. Raises `TypeError`, `ValueError` or `RecursionError`."""
    from funker.util.json_values import CallSplitter

    splitter = CallSplitter()
    return fast_json.dumps(splitter.split(value)), packed(splitter.types)


def packed(types: list[Any]) -> str:
    """Return the text of a splitter's types, which is empty if there are none."""
    if not types:
        return ""
    import base64
    import zlib

    text = base64.urlsafe_b64encode(zlib.compress(fast_json.dumps(types))).decode().rstrip("=")
    return text if len(text) <= MAX_TYPES_CHARS else TOO_MANY_TYPES


def restored(value: Any, types: str) -> Any:
    """Return a parsed JSON value with its types. Raises `ValueError`."""
    if not types:
        return value
    import base64
    import zlib

    from funker.util.typed_json import join

    if types == TOO_MANY_TYPES or len(types) > MAX_TYPES_CHARS:
        raise ValueError(TOO_MANY_TYPES_PROBLEM)
    try:
        return join(value, fast_json.loads(zlib.decompress(base64.urlsafe_b64decode(f"{types}=="))))
    except (zlib.error, RecursionError) as error:
        raise ValueError(f"the types are damaged ({error})") from None


def decode_value(content_type: str, body: bytes) -> Any:
    """Return a value from JSON, or `str` or `bytes`, depending on the content type.

    Raises `ProtocolError` if the body doesn't match its content type.
    """
    mime_type = media_type(content_type)
    try:
        if mime_type == JSON:
            return restored(fast_json.loads(body), types_of(content_type))
        return body.decode() if mime_type.startswith("text/") else body
    except (ValueError, RecursionError) as error:
        raise ProtocolError(f"the result isn't valid {mime_type}: {error}") from None
