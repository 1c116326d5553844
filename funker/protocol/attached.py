"""A request or result of a built-in function whose field `body` travels as bytes. Pure.

Such a message has the content type `ATTACHED`. It consists of one line of JSON with the other
fields, followed by the bytes. Base64 within JSON would take longer than all the rest of a job.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Mapping
from typing import Any

from funker.protocol.errors import ProtocolError
from funker.protocol.messages import JSON, Call, Result

ATTACHED = "application/vnd.funker.attached"
#: The content type of a request in JSON whose result may be `ATTACHED`.
ACCEPTS_ATTACHED = f"{JSON}; accepts=attached"
#: A body up to this size stays in the JSON, which every release reads.
MAX_EMBEDDED_BYTES = 64 * 1024


def pack(fields: Mapping[str, Any], body: bytes) -> bytes:
    return b"\n".join((json.dumps(fields).encode(), body))


def unpack(message: bytes) -> tuple[dict[str, Any], bytes]:
    """Return the fields and the bytes. Raises `ProtocolError`."""
    line, separator, body = message.partition(b"\n")
    try:
        fields = json.loads(line)
    except (ValueError, RecursionError):
        fields = None
    if not (separator and isinstance(fields, dict)):
        raise ProtocolError(f"{ATTACHED} must begin with a JSON object on a line of its own")
    return fields, body


def with_embedded_body(fields: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the fields of a request or a result as JSON values: an attached `body` in base64."""
    body = fields.get("body")
    return {**fields, "body": b64encode(body).decode()} if type(body) is bytes else fields


def should_reply(call: Call, body: bytes) -> bool:
    """Whether the result of this call should have this body attached."""
    return len(body) > MAX_EMBEDDED_BYTES and call.content_type == ACCEPTS_ATTACHED


def result(fields: Mapping[str, Any], body: bytes) -> Result:
    return Result(id="", content_type=ATTACHED, body=pack(fields, body))
