"""Parses requests to built-in functions, such as `{"do": "ls", …}`. Pure.

Each request is a class whose fields are its parameters.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping
from typing import Annotated, Any, ClassVar

from pydantic import Base64Bytes, WrapValidator

from funker.protocol import attached
from funker.protocol.errors import ProtocolError
from funker.protocol.messages import Call
from funker.protocol.values import decode_value
from funker.spec.attachments import Value
from funker.spec.parse.values import SpecError


class _Attachment:
    def __init__(self, data: bytes) -> None:
        self.data = data


#: The type of a request's field `body`, which is either attached or in base64.
Body = Annotated[
    Base64Bytes,
    WrapValidator(lambda body, decode: body.data if type(body) is _Attachment else decode(body)),
]


class Request(Value):
    """Base class of requests. `do` is the name of the operation."""

    do: ClassVar[str]


def read_request[R: Request](
    call: Call, kinds: Mapping[str, type[R]]
) -> tuple[type[R], dict[str, Any]]:
    """Return the request's class and its unvalidated fields. Raises `SpecError`."""
    hint = 'Send {"do": "ls"}, for example.'
    try:
        if call.content_type == attached.ATTACHED:
            fields, data = attached.unpack(call.body or b"")
            fields["body"] = _Attachment(data)
        else:
            fields = decode_value(call.content_type, call.body or b"")
    except ProtocolError as error:
        raise SpecError("body", error.message.removeprefix("the result "), hint=hint) from None
    if not isinstance(fields, dict):
        raise SpecError("body", "expected a JSON object", hint=hint)
    do = fields.pop("do", None)
    if not isinstance(do, str) or do not in kinds:
        raise SpecError("do", f"{do!r} isn't one of {', '.join(kinds)}")
    return kinds[do], fields


def text_error(call: Call, error: Exception) -> SpecError | None:
    """Return the caller's error if `error` comes from a lone surrogate in the request's JSON.

    Requests aren't checked in advance, because fields that are stored as JSON may contain one.
    """
    if not isinstance(error, UnicodeEncodeError):
        return None
    escape = json.dumps(error.object[error.start]).strip('"')
    if (
        error.reason != "surrogates not allowed"
        or escape.encode() not in (call.body or b"").lower()
    ):
        return None
    name = "body"
    with contextlib.suppress(ValueError, RecursionError, AttributeError, StopIteration):
        fields = json.loads(call.body or b"")
        name = next(name for name, value in fields.items() if escape in json.dumps(value))
    return SpecError(name, f"{escape} isn't a valid character", hint="Convert the text to UTF-8.")
