"""The parameter of a content type that lists the types of a value. See `values`. Pure."""

from __future__ import annotations

#: Ends a content type, followed by the types.
TYPES_PARAMETER = "; funker-types="


def with_types(content_type: str, types: str) -> str:
    return f"{content_type}{TYPES_PARAMETER}{types}" if types else content_type


def types_of(content_type: str) -> str:
    return content_type.partition(TYPES_PARAMETER)[2]


def without_types(content_type: str) -> str:
    """Return the content type for readers other than Funker's Python code."""
    return content_type.partition(TYPES_PARAMETER)[0]
