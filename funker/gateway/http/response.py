"""A complete response, and helpers for the gateway's own text and error responses. Pure."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from funker.gateway.http.types import Header

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"


class Response(NamedTuple):
    status: int
    headers: list[Header]
    body: bytes


def text_response(
    status: int, content: str, headers: Sequence[Header] = (), *, content_type: str = TEXT
) -> Response:
    """Create a response whose body is `content` and a newline."""
    body = f"{content}\n".encode(errors="replace")
    content_headers = [
        (b"content-type", content_type.encode()),
        (b"content-length", b"%d" % len(body)),
    ]
    return Response(status, [*headers, *content_headers], body)


def error_response(
    status: int,
    fields: Mapping[str, str],
    headers: Sequence[Header] = (),
    *,
    is_plain: bool = False,
) -> Response:
    """Create an error response, as JSON or as text."""
    if is_plain:
        return text_response(
            status, "\n".join(filter(None, (fields["message"], fields["hint"]))), headers
        )
    return text_response(status, json.dumps(fields), headers, content_type=JSON)
