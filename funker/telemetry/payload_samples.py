"""The beginnings of a call's input, answer and traceback. Pure.

Routers keep them only of functions with `--record`, because they may contain secrets.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple, Self

from funker.protocol.messages import whole_characters

#: Bytes of each.
BEGINNING = 4096


class CallContents(NamedTuple):
    id: str
    function: str
    #: When the call ended, in seconds since 1970.
    at: float
    #: Of an HTTP request, what follows the `?`.
    query: str
    #: None: the bytes are no text.
    input: str | None
    input_type: str
    answer: str | None
    answer_type: str
    traceback: str

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(**{name: fields[name] for name in cls._fields})


def beginning(body: bytes) -> str | None:
    """Return the first `BEGINNING` bytes as text; None if they are no text."""
    part = body if len(body) <= BEGINNING else whole_characters(body[:BEGINNING])
    try:
        return part.decode()
    except UnicodeDecodeError:
        return None


def middle_cut(text: str) -> str:
    """Shorten a traceback: its last lines name the error, the first ones the place of the call."""
    if len(text) <= BEGINNING:
        return text
    return f"{text[: BEGINNING // 4]}\n…\n{text[-3 * BEGINNING // 4 :]}"
