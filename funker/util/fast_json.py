"""JSON encoding and decoding in a third of the time of `json`, by bypassing its Python wrappers.

Freshly forked processes benefit most, because each memory page that they touch causes a page fault.
This module saves 40 pages, or a tenth of the duration of a call.
"""

from __future__ import annotations

import json
from typing import Any

_scan = json.JSONDecoder().scan_once  # type: ignore[attr-defined]
# The encoder that `json.dumps(…, allow_nan=False, separators=(",", ":"))` builds on every call, but
# without the circular reference check. Cycles raise `RecursionError` instead.
_encode = json.encoder.c_make_encoder(  # type: ignore[attr-defined]
    None, json.JSONEncoder().default, json.encoder.encode_basestring_ascii, None,
    ":", ",", False, False, False,
)  # fmt: skip


def loads(text: bytes) -> Any:
    """Parse JSON like `json.loads`. Raises `ValueError`."""
    try:
        string = str(text, "utf-8")
        value, end = _scan(string, 0)
        if end == len(string):
            return value
    except (ValueError, StopIteration):
        pass
    return json.loads(text)  # handles whitespace and other encodings, and has useful errors


def dumps(value: object) -> bytes:
    """Serialize to compact JSON. Raises `TypeError`, `ValueError` (NaN) or `RecursionError`."""
    return "".join(_encode(value, 0)).encode()
