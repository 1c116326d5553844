"""Keeps a private app's service worker from hiding the sign-in and sign-out pages. Pure.

A service worker can answer every navigation from its cache, including those to `/.funker/`. The
browser requests the worker's script on each navigation, so the script is where the gateway can act.
"""

from __future__ import annotations

from funker.gateway.http.response import Response, text_response
from funker.gateway.http.types import Header
from funker.gateway.request.function_request import Request

#: Precedes the app's script, so that its listeners never see requests for the gateway's pages. It
#: has no line break, which preserves the line numbers in stack traces.
PREAMBLE = (
    b'self.addEventListener("fetch",(event)=>{'
    b'if(new URL(event.request.url).pathname.includes("/.funker/"))event.stopImmediatePropagation()'
    b"});"
)
#: Replaces the app's worker once the browser is no longer signed in.
_UNREGISTERING_SCRIPT = (
    'self.addEventListener("install", () => self.skipWaiting());\n'
    'self.addEventListener("activate", (event) => event.waitUntil(self.registration.unregister()));'
)
#: Request headers with which the app could respond with less than the whole, uncompressed script.
_NEGOTIATION_HEADERS = (b"accept-encoding", b"if-modified-since", b"if-none-match", b"range")
#: Response headers that `PREAMBLE` would falsify.
_CONTENT_HEADERS = (b"content-length", b"etag")


def is_script_request(request: Request) -> bool:
    """Whether a browser requests the service worker of an app that has a sign-in page."""
    return b"service-worker" in request.client_headers and request.has_sign_in


def request_headers(headers: list[Header]) -> list[Header]:
    return [header for header in headers if header[0] not in _NEGOTIATION_HEADERS]


def response_headers(status: int, headers: list[Header]) -> list[Header] | None:
    """Return the headers for the script with its preamble, or None if it can't have one."""
    if status != 200 or any(name == b"content-encoding" for name, _ in headers):
        return None
    return [header for header in headers if header[0] not in _CONTENT_HEADERS]


def unregistering_script() -> Response:
    """Return the response for a browser that isn't signed in. With a 401, the worker would stay."""
    headers = [(b"cache-control", b"no-store"), (b"service-worker-allowed", b"/")]
    return text_response(200, _UNREGISTERING_SCRIPT, headers, content_type="text/javascript")
