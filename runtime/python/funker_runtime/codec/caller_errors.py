"""Recognizes the exceptions with which a handler refuses a call, and serializes them."""

from __future__ import annotations

import sys
from contextvars import ContextVar
from typing import Any

from funker.protocol.errors import CALLER_STATUSES, CallerError
from funker.protocol.messages import is_http_response
from funker.util import fast_json

#: Maximum size of the status and headers, as JSON. They share a message's header of 64 KiB with the
#: error's text and the call's last output.
MAX_HTTP_BYTES = 8 * 1024

#: Whether the running handler has `@funker.typed`.
accepts_http_exceptions: ContextVar[bool] = ContextVar("funker_http_exceptions", default=False)


def as_caller_error(error: BaseException) -> CallerError | None:
    """Return the handler's own `CallerError` that an exception is or stands for, or else None."""
    if isinstance(error, CallerError):
        return None if error.is_received else error
    # FastAPI's class is a subclass. An instance can only exist if the module is loaded.
    cls = getattr(sys.modules.get("starlette.exceptions"), "HTTPException", None)
    if cls is None or not accepts_http_exceptions.get():
        return None
    exception: Any = error
    if not isinstance(error, cls) or exception.status_code not in CALLER_STATUSES:
        return None
    from funker.protocol.values import split

    detail = exception.detail
    message = detail if isinstance(detail, str) else split(detail)[0].decode()
    return CallerError(message, status=exception.status_code, headers=exception.headers or ())


def is_valid_http(http: Any) -> bool:
    """Return whether a `CallerError`'s status and headers can be sent."""
    return (
        is_http_response(http)
        and http["status"] in CALLER_STATUSES
        and len(fast_json.dumps(http)) <= MAX_HTTP_BYTES
    )
