"""Responses that the gateway sends on a function's behalf, to avoid a cold start. Pure."""

from __future__ import annotations

import functools
import re

from funker.gateway.http.response import Response, error_response, text_response
from funker.gateway.http.types import Header
from funker.gateway.request.function_request import Request
from funker.gateway.response import cors

#: Matches the `User-Agent` of uptime monitors. "monitor" alone would also match real clients of an
#: app.
_MONITORS = re.compile(
    rb"uptime|pingdom|statuscake|updown\.io|gatus|blackbox|kube-probe|freshping|hetrixtools"
    rb"|elb-healthchecker|route53-health-check|monitoring-plugins",
    re.IGNORECASE,
)
_is_monitor = functools.lru_cache(256)(_MONITORS.search)
_NO_STORE: Header = (b"cache-control", b"no-store")


def intercept(request: Request) -> Response | None:
    """Return the gateway's response, or None if the request must reach the function."""
    function = request.function
    if request.method == "OPTIONS":
        return _preflight(request) if function.origins else None
    if request.method not in ("GET", "HEAD") or not function.is_app:
        return None
    if (
        function.is_public
        and function.status.sleeps
        and _is_monitor(request.client_headers.get(b"user-agent", b""))
    ):
        return _monitor_response(request)
    if not request.target.path and request.is_page_view:
        return _redirect_with_slash(request)
    return None


def _preflight(request: Request) -> Response | None:
    """Respond to a CORS preflight request. None if this OPTIONS request isn't one."""
    if b"access-control-request-method" not in request.client_headers:
        return None
    if headers := cors.preflight_headers(request):
        return Response(204, headers, b"")
    origin = request.client_headers.get(b"origin", b"").decode("latin-1")
    fields = {
        "error": "unauthorized",
        "message": f"the origin {origin} may not call {request.target.function}",
        "hint": "`funker deploy --allow-origin` sets the allowed origins.",
    }
    return error_response(403, fields)


def _monitor_response(request: Request) -> Response:
    """Respond to an uptime monitor, whose checks would keep the app from scaling to zero."""
    name = request.target.function
    status = request.function.status
    if not status.replicas and (status.failing or (status.problem and not status.warned)):
        # The reason is omitted because it may quote the app's output.
        return text_response(503, f"{name} can't start", [_NO_STORE])
    return text_response(200, f"{name} is {'awake' if status.replicas else 'asleep'}", [_NO_STORE])


def _redirect_with_slash(request: Request) -> Response:
    """Redirect /function/shop to /function/shop/, so that the app's relative links work."""
    # A relative URL is correct behind any proxy.
    location = b"./%b/" % request.path.rpartition(b"/")[2]
    if request.query:
        location += b"?" + request.query
    return text_response(307, "The app's address ends with a slash.", [(b"location", location)])
