"""Errors in a function's source."""

from __future__ import annotations

from funker.protocol.errors import FunkerError


class SourceError(FunkerError):
    """Raised for a problem that the function's author must fix in the source."""

    exit_code = 2
