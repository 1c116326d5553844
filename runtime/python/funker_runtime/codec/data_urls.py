"""Decodes data URLs, in which JSON carries bytes. Pure."""

from __future__ import annotations

import binascii
import re
from urllib.parse import unquote_to_bytes

from funker_runtime.codec.errors import InvalidArguments

#: Matches the head of a data URL: base64 with any media type, or else with an explicit one.
_DATA_URL_HEAD = re.compile(r"data:[^,\s]*(?P<base64>;base64),|data:[\w.+-]+/[^,\s]+,")


def decode_data_url(text: str) -> bytes | str:
    """Return the bytes of a data URL. Any other text is returned unchanged.

    Raises `InvalidArguments` for invalid base64.
    """
    if (head := _DATA_URL_HEAD.match(text)) is None:
        return text
    data = unquote_to_bytes(text[head.end() :].encode(errors="replace"))
    if not head["base64"]:
        return data
    digits = b"".join(data.split()).rstrip(b"=")
    try:
        return binascii.a2b_base64(digits + b"=" * (-len(digits) % 4), strict_mode=True)
    except binascii.Error:
        raise InvalidArguments("a data URL isn't valid base64") from None
