"""Errors in a function's source, and in the build of its image."""

from __future__ import annotations

from funker.protocol.errors import FunkerError


class SourceError(FunkerError):
    """Raised for a problem that the function's author must fix in the source."""

    exit_code = 2


class BuildError(FunkerError):
    """Raised when an image can't be built."""

    exit_code = 1


class BaseImageError(BuildError):
    """Raised when the base image is missing and can't be pulled."""
