"""Lets pages of the sites in `--allow-origin` call a function (CORS). Pure.

Without the setting, the function's own headers decide. With it, the gateway's decide alone. They
never allow credentials: a page has to know a token, and can't use its visitor's cookies.
"""

from __future__ import annotations

from funker.gateway.http.types import Header
from funker.gateway.request.function_request import Request

#: Seconds for which a browser may remember a permission.
_REMEMBERED_S = 600


def permission(request: Request) -> list[Header]:
    """Return the headers that answer a preflight, or none if the page's site isn't allowed."""
    if not (origin := _allowed(request)):
        return []
    return [
        (b"access-control-allow-origin", origin),
        (b"access-control-allow-methods", request.sent[b"access-control-request-method"]),
        # Not `*`, which leaves `Authorization` out.
        (b"access-control-allow-headers", request.sent.get(b"access-control-request-headers", b"")),
        (b"access-control-max-age", b"%d" % _REMEMBERED_S),
    ]


def readable(headers: list[Header], request: Request) -> list[Header]:
    """Return the headers of an answer or error, so that only allowed pages can read it."""
    if not request.known.origins:
        return headers
    kept = [pair for pair in headers if not pair[0].startswith(b"access-control-")]
    if origin := _allowed(request):
        kept += [(b"access-control-allow-origin", origin), (b"access-control-expose-headers", b"*")]
    return [*kept, (b"vary", b"origin")]


def _allowed(request: Request) -> bytes:
    origin = request.sent.get(b"origin", b"")
    origins = request.known.origins
    return b"*" if "*" in origins else origin if origin.decode("latin-1") in origins else b""
