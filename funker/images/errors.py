"""Errors in a function's source."""

from __future__ import annotations

from funker.protocol.errors import FunkerError


class SourceError(FunkerError):
    """Raised when a function's author has to change the source."""

    exit_code = 2
