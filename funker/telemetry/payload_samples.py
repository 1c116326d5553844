"""Payload samples: the truncated input, result and traceback of a call. Pure.

Routers keep them only for functions deployed with `--record`, because they may contain secrets.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple, Self

from funker.protocol.messages import strip_partial_utf8

#: Size limit of a sampled input or result. Tracebacks are limited to as many characters.
MAX_SAMPLE_BYTES = 4096


class PayloadSample(NamedTuple):
    """The sampled payloads of one call. The field names are stored, and appear in JSON."""

    id: str
    function: str
    #: When the call ended, as Unix time.
    at: float
    #: The query string of an HTTP request.
    query: str
    #: None if the input isn't valid UTF-8.
    input: str | None
    input_type: str
    #: The result. None if it isn't valid UTF-8.
    answer: str | None
    answer_type: str
    traceback: str

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(**{name: fields[name] for name in cls._fields})


def sample_text(body: bytes) -> str | None:
    """Return the first `MAX_SAMPLE_BYTES` as text, or None if they aren't valid UTF-8."""
    prefix = body if len(body) <= MAX_SAMPLE_BYTES else strip_partial_utf8(body[:MAX_SAMPLE_BYTES])
    try:
        return prefix.decode()
    except UnicodeDecodeError:
        return None


def truncate_middle(text: str) -> str:
    """Truncate a traceback in the middle, keeping the call site at its start and the error."""
    if len(text) <= MAX_SAMPLE_BYTES:
        return text
    return f"{text[: MAX_SAMPLE_BYTES // 4]}\n…\n{text[-3 * MAX_SAMPLE_BYTES // 4 :]}"
