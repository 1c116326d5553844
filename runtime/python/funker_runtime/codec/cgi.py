"""Parses the CGI response headers (RFC 3875) at the start of a program's output. Pure.

Status: 404 Not Found
Content-Type: text/html

<h1>No such page</h1>
"""

from __future__ import annotations

from typing import Any

from funker.protocol.messages import TEXT
from funker_runtime.codec.errors import permanent

#: Maximum size of the headers.
MAX_HEADER_BYTES = 64 * 1024


def split(output: bytes) -> tuple[dict[str, Any], bytes] | None:
    """Split output into the result's head and the start of its body. None if more is needed.

    Raises `ValueError` for invalid headers.
    """
    fields: dict[str, list[str]] = {}
    offset = 0
    while (end := output.find(b"\n", offset)) >= 0:
        line = output[offset:end].rstrip(b"\r")
        offset = end + 1
        if not line:
            return _result_head(fields), output[offset:]
        name, colon, value = line.decode("latin-1").partition(":")
        if not colon or not name.isprintable() or " " in name:
            shown = line if len(line) <= 100 else line[:100] + b"..."
            raise permanent(
                ValueError(f"its output has to begin with headers, but {shown!r} isn't one")
            )
        fields.setdefault(name.lower(), []).append(value.strip())
    if len(output) > MAX_HEADER_BYTES:
        raise permanent(
            ValueError(f"its output has to begin with headers, of at most {MAX_HEADER_BYTES} bytes")
        )
    return None


def _result_head(fields: dict[str, list[str]]) -> dict[str, Any]:
    content_type = fields.pop("content-type", [TEXT])[-1]
    status = fields.pop("status", ["302" if "location" in fields else "200"])[-1].partition(" ")[0]
    if not status.isdecimal():
        raise permanent(
            ValueError(f"its header Status has to begin with a number, and is {status!r}")
        )
    headers = [(name, value) for name, values in fields.items() for value in values]
    return {"content_type": content_type, "http": {"status": int(status), "headers": headers}}
