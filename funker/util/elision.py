"""Shortens messages that quote a huge value."""

from __future__ import annotations

#: Longer than any message that quotes a value of ordinary length.
MAX_MESSAGE_CHARS = 1000


def elide_middle(text: str) -> str:
    """Replace the middle of a long text with `…`. The ends usually name the field and the cause."""
    if len(text) <= MAX_MESSAGE_CHARS:
        return text
    kept = (MAX_MESSAGE_CHARS - 1) // 2
    return f"{text[:kept]}…{text[-kept:]}"
