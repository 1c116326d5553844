"""Recognizes and parses JSON bodies."""

from __future__ import annotations

from typing import Any

from funker.protocol.messages import JSON
from funker.util import fast_json


def from_json(body: bytes) -> Any:
    """Parse JSON. Raises `ValueError`."""
    try:
        return fast_json.loads(body)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"the body isn't valid JSON: {error}") from None


def is_json(media_type: str) -> bool:
    """Return whether a media type is JSON or based on JSON."""
    return media_type == JSON or (
        media_type.startswith("application/") and media_type.endswith("+json")
    )
