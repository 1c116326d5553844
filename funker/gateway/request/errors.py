"""Errors of requests that the gateway refuses before they become calls."""

from __future__ import annotations

from funker.protocol.errors import CallError


class HeadersTooLarge(CallError):
    """Raised when a request's headers are too large for a call."""

    code = "headers_too_large"
    status = 431
    fault = "caller"
    safe = True
