"""Parses and writes JSON in a third of the time that `json` takes, by skipping its wrappers.

Freshly forked processes gain most, because they pay for each page of memory that they touch. This
saves 40 pages, a tenth of the time of a call.
"""

from __future__ import annotations

import json
from typing import Any

_scan = json.JSONDecoder().scan_once  # type: ignore[attr-defined]
# The encoder that `json.dumps(…, allow_nan=False, separators=(",", ":"))` makes for each value, but
# without the check for cycles: these end in a `RecursionError`.
_encode = json.encoder.c_make_encoder(  # type: ignore[attr-defined]
    None, json.JSONEncoder().default, json.encoder.encode_basestring_ascii, None,
    ":", ",", False, False, False,
)  # fmt: skip


def loads(text: bytes) -> Any:
    """Parse a text, as `json.loads` does. Raises `ValueError`."""
    try:
        string = str(text, "utf-8")
        value, end = _scan(string, 0)
        if end == len(string):
            return value
    except (ValueError, StopIteration):
        pass
    return json.loads(text)  # handles white space and other encodings, and explains errors


def dumps(value: object) -> bytes:
    """Write a value. Raises `TypeError`, `ValueError` (for NaN) and `RecursionError`."""
    return "".join(_encode(value, 0)).encode()
