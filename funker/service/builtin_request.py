"""Parses requests to built-in functions, such as `{"do": "ls", …}`. Pure.

Each request is a class whose fields are its parameters.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar, TypeVar

from funker.client.call_encoding import decode_value
from funker.protocol.messages import Call
from funker.spec.attachments import Value
from funker.spec.parse.values import SpecError


class Request(Value):
    """Base class of requests. `do` is the name of the operation."""

    do: ClassVar[str]


R = TypeVar("R", bound=Request)


def read_request(call: Call, kinds: Mapping[str, type[R]]) -> tuple[type[R], dict[str, Any]]:
    """Return the request's class and its unvalidated fields. Raises `SpecError`."""
    fields = decode_value(call.content_type, call.body or b"")
    if not isinstance(fields, dict):
        raise SpecError("body", "expected a JSON object", hint='Send {"do": "ls"}, for example.')
    do = fields.pop("do", None)
    if not isinstance(do, str) or do not in kinds:
        raise SpecError("do", f"{do!r} isn't one of {', '.join(kinds)}")
    return kinds[do], fields
