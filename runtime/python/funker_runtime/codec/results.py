"""Encodes a handler's return value as a body with a content type, status and headers."""

from __future__ import annotations

import codecs
import contextlib
from collections.abc import Mapping
from typing import Any

from funker.protocol import values
from funker.protocol.messages import BYTES, JSON, TEXT, is_http_response
from funker.protocol.response import Response
from funker.protocol.type_parameter import with_types, without_types
from funker.util import fast_json
from funker_runtime.codec.errors import permanent

#: Maximum size of a result's status and headers, as JSON. A message's whole header may have 64 KiB.
MAX_HTTP_HEAD_BYTES = 32 * 1024
#: Maximum length of a content type.
MAX_CONTENT_TYPE_CHARS = 1000
#: The same, with its parameter for types.
MAX_TYPED_CONTENT_TYPE_CHARS = 1024 + values.MAX_TYPES_CHARS

BYTES_LIKE = (bytes, bytearray, memoryview)

#: A result's head (`content_type`, and optionally `http` with status and headers) and its body.
EncodedResult = tuple[dict[str, Any], bytes]


def encode(result: object, *, needs_types: bool = True) -> tuple[dict[str, Any], Any]:
    """Return a result's head and body. The body is bytes, or an iterator for a streamed result.

    Looking for types takes as long as encoding, and an HTTP client doesn't need them. Raises
    `TypeError` for a value that can't be encoded.
    """
    if isinstance(result, BYTES_LIKE):
        return {"content_type": BYTES}, bytes(result)
    try:
        if isinstance(result, str):
            return {"content_type": TEXT}, result.encode()
    except UnicodeError as error:
        raise _unsendable(error) from None
    if (body := values.plain_json(result, needs_types=needs_types)) is not None:
        return {"content_type": JSON}, body
    if isinstance(result, Response):
        return result.encoded(encode)
    from funker_runtime.codec import iterators

    if (chunks := iterators.as_chunks(result)) is not None:
        return {}, chunks
    try:
        body, types = values.split(result)
    except (TypeError, ValueError, RecursionError) as error:
        raise _unsendable(error) from None
    return {"content_type": with_types(JSON, types)}, body


def _unsendable(cause: Exception) -> TypeError:
    advice = "return JSON values, str or bytes, or yield them"
    return permanent(TypeError(f"the result can't be sent ({cause}): {advice}"))


def guess_stream_type(output: bytes) -> str:
    """Guess the content type from the first chunk of a stream: text if it is valid UTF-8."""
    try:
        codecs.getincrementaldecoder("utf-8")().decode(output)
    except UnicodeDecodeError:
        return BYTES
    return TEXT


def guess_type(output: bytes) -> str:
    """Guess the content type of a program's complete output: JSON, text or bytes."""
    if output.lstrip()[:1] in b'{["-0123456789tfn':
        with contextlib.suppress(ValueError, RecursionError):
            fast_json.loads(output)
            return JSON
    try:
        output.decode()
    except UnicodeDecodeError:
        return BYTES
    return TEXT


def check(head: Mapping[str, Any]) -> None:
    """Raise `ValueError` if a result's status, headers or content type can't be sent."""
    if "http" not in head:
        return
    if problem := _http_problem(head["http"], head["content_type"]):
        raise permanent(ValueError(problem))


def _http_problem(http: Any, content_type: str) -> str:
    if not is_http_response(http):
        return "a response's status must be a number, and its headers pairs of text"
    if not 200 <= http["status"] <= 599:
        return f"the response's status {http['status']} isn't between 200 and 599"
    if (size := len(fast_json.dumps(http))) > MAX_HTTP_HEAD_BYTES:
        return f"the response's headers have {size} bytes, the limit is {MAX_HTTP_HEAD_BYTES}"
    if len(without_types(content_type)) > MAX_CONTENT_TYPE_CHARS:
        return f"the response's content type has more than {MAX_CONTENT_TYPE_CHARS} characters"
    return ""
