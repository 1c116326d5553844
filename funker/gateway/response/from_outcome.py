"""Turns a call's outcome into the response to its request. Pure.

docs/guides/http.md documents the behaviour for users.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from funker import __version__
from funker.gateway.http.response import Response, error_response, text_response
from funker.gateway.http.types import Header
from funker.gateway.request.errors import Denial, HeadersTooLarge
from funker.gateway.request.function_request import Request
from funker.gateway.request.headers import hop_by_hop
from funker.gateway.response import cors, html_pages, service_worker
from funker.gateway.response.prefix_rewrite import rewrite_for_prefix
from funker.protocol.conditions import OBSTACLES, SHORTAGES, message_of
from funker.protocol.errors import CODES, BadRequest, ProtocolError, QueueFull
from funker.protocol.key_permissions import ASYNC
from funker.protocol.messages import Error, Part, Result
from funker.protocol.type_parameter import without_types
from funker.telemetry.proxy_stats import ASLEEP

#: The hint repeats the cause, because a browser's error page has no message.
SHUTDOWN_ERROR = Error(
    code="router_unavailable",
    message="the gateway is shutting down",
    hint="Try again in a moment: the gateway is shutting down.",
)
#: Default hints by error code, for errors that have none.
_HINTS = {
    "unauthorized": "The token may not call this function. `funker keys ls` lists permissions.",
    "function_not_found": "`funker ls` lists the functions.",
    "bad_request": "Send a body that matches its Content-Type.",
    "function_error": "`funker logs {function}` has the traceback.",
    "function_crashed": "`funker logs {function}` has its last output.",
    "init_failed": "`funker logs {function}` has the reason.",
    "replica_lost": "The function may have run. Retry only if it is safe to run twice.",
    "router_unavailable": "Try again in a moment. `funker up` starts the controller.",
    "deadline_exceeded": "`funker ls` shows whether its replicas are busy or failing.",
    "function_timeout": "`funker deploy --timeout` sets a longer timeout.",
}
#: Replace the hints that name options of `funker deploy`.
_ADOPTED_HINTS = {
    "deadline_exceeded": "Try again in a moment. `funker ls` shows why the service isn't ready.",
    "function_timeout": "The label funker.timeout sets a longer timeout.",
}
_INVALID_ARGUMENTS_HINT = "Correct the arguments. The function didn't run."
_NO_TOKEN_HINT = (
    "Send `Authorization: Bearer TOKEN` (see `funker keys create`), or deploy with `--public`."  # noqa: S105
)

_SECOND_HEADER_HINT = " If the app uses `Authorization` itself, send `Funker-Authorization`."

#: `Retry-After` for requests that may not wake an app. Only another request can wake it.
NO_WAKE_RETRY_AFTER_S = 300
#: The gateway writes the body of an error, so a `CallerError` can't set these.
_BODY_HEADERS = (b"content-type", b"content-encoding")
#: Marks a response for OpenFaaS clients as coming from the gateway, not from the function.
_INTERNAL = (b"x-openfaas-internal", b"proxy")
_SERVED_BY = (b"x-served-by", f"funker/{__version__}".encode())
#: Functions under /function/ share an origin with each other and with the dashboard. This CSP
#: sandbox makes the browser give each of their pages a unique origin.
_SANDBOX = (
    b"content-security-policy",
    b"sandbox allow-scripts allow-forms allow-downloads allow-popups allow-modals",
)

#: The HTTP status of each error code, from `funker.protocol.errors`. Unknown codes map to 500.
STATUS = {code: error.status for code, error in CODES.items()} | {
    HeadersTooLarge.code: HeadersTooLarge.status
}


_is_header_name = re.compile(r"[-!#$%&'*+.^_`|~\w]+", re.ASCII).fullmatch
_is_header_value = re.compile(r"[\t\x20-\x7e\x80-\xff]*").fullmatch


def respond(
    request: Request, outcome: Result | Part | Error, now: int, *, tracebacks: bool = False
) -> Response:
    """Create the response for an outcome, or only its head for the first chunk of a stream."""
    try:
        if isinstance(outcome, Error):
            response = _error_response(request, outcome, tracebacks)
        else:
            response = _result_response(outcome, is_head=request.is_head)
    except ProtocolError as error:
        response = _error_response(request, Error(**error.fields()), tracebacks)
    add_prefix = bool(outcome.http and outcome.http.get("add_prefix"))
    headers = finalize_headers(response.headers, request, now, add_prefix=add_prefix)
    return response._replace(headers=headers)


def respond_denied(request: Request, denial: Denial, now: int) -> Response:
    """Create the response to a client that the function doesn't admit."""
    is_plain = request.prefers_text or request.is_page_view
    headers = finalize_headers([_INTERNAL, *denial.headers], request, now)
    return error_response(denial.status, denial.fields(), headers, is_plain=is_plain)


def finalize_headers(
    headers: list[Header], request: Request, now: int, *, add_prefix: bool = False
) -> list[Header]:
    """Return a response's final headers, with the gateway's own. `now` is Unix time in ns."""
    headers = [
        *cors.with_cors_headers(
            rewrite_for_prefix(headers, request, add_prefix=add_prefix), request
        ),
        (b"x-start-time", b"%d" % request.started),
        (b"x-duration-seconds", b"%f" % ((now - request.started) / 1e9)),
        _SERVED_BY,
    ]
    if (
        request.request_id and request.target.function != ASYNC
    ):  # `funker.async` sets the header itself
        headers.append((b"x-call-id", request.request_id.encode()))
    if request.has_session:  # unlike `Authorization`, a cookie doesn't prevent shared caching
        headers.append((b"cache-control", b"private"))
    if not request.target.own_host:
        headers.append(_SANDBOX)
    return headers


def hint_for(error: Error, function: str) -> str:
    """Return the error's hint, or else the default hint for its code."""
    if error.status:
        return error.hint
    if error.invalid_arguments:
        return error.hint or _INVALID_ARGUMENTS_HINT
    return error.hint or _HINTS.get(error.code, "").format(function=error.function or function)


def _no_wake_response(request: Request) -> Response:
    """Respond to a request that may not wake an app.

    Not 200, or a crawler would index this text. Not 404, or it would drop the page, and take a
    missing robots.txt as permission to crawl everything.
    """
    headers = [(b"cache-control", b"no-store"), (b"retry-after", b"%d" % NO_WAKE_RETRY_AFTER_S)]
    message = f"{request.target.function} is asleep, and this request doesn't wake it"
    return text_response(503, message, headers)


def _error_response(request: Request, error: Error, tracebacks: bool) -> Response:
    if error.code == ASLEEP and request.is_probe:
        return _asleep_response(request) if request.is_from_monitor else _no_wake_response(request)
    if error.code == "unauthorized" and service_worker.is_script_request(request):
        return service_worker.unregistering_script()
    status = error.status or (400 if error.invalid_arguments else STATUS.get(error.code, 500))
    name = request.target.function
    hint = hint_for(error, name)
    if request.function.is_adopted:
        hint = _ADOPTED_HINTS.get(error.code, hint)
    headers: list[Header] = []
    if error.status and error.http:
        pairs = _checked_headers(error.http["headers"])
        headers += [pair for pair in pairs if pair[0] not in _BODY_HEADERS]
    elif error.code not in CODES or CODES[error.code].fault != "function":
        headers.append(_INTERNAL)
    if error.code == "unauthorized" and (request.has_session or not request.credential):
        # Browsers send this header only in secure contexts, where they also accept the session
        # cookie.
        mode = request.client_headers.get(b"sec-fetch-mode") if request.has_sign_in else None
        if mode == b"navigate":
            return html_pages.unauthorized(request)
        # With `Basic`, a browser would prompt for a password, even for a script's request.
        challenge = b"Bearer" if mode or request.has_session else b"Basic"
        status = 401
        hint = _NO_TOKEN_HINT
        headers.append((b"www-authenticate", challenge + b' realm="funker"'))
    if error.code == "unauthorized" and request.function.is_app:
        hint = f"{hint.removesuffix('.')}.{_SECOND_HEADER_HINT}"
    if status in (429, 503) and b"retry-after" not in dict(headers):
        headers.append((b"retry-after", b"1"))
        if error.code == QueueFull.code:
            hint = f"Try again in 1 second. {hint[:1].upper()}{hint[1:]}".rstrip()
    if request.is_page_view and error.code != "unauthorized" and not tracebacks:
        code, advice = error.code, hint
        if error.invalid_arguments:  # the visitor can correct these, so the page names them
            code, advice = BadRequest.code, error.message
        elif error.status:
            code, advice = html_pages.REFUSED, error.message
        page = html_pages.page_head(name) + html_pages.error_section(name, code, advice)
        return text_response(
            status, page, headers + html_pages.HEADERS, content_type=html_pages.HTML
        )
    fields = {"error": error.code, "message": error.message, "hint": hint}
    if tracebacks and error.traceback:
        fields["traceback"] = error.traceback
    return error_response(status, fields, headers, is_plain=request.prefers_text)


def _asleep_response(request: Request) -> Response:
    """Respond to an uptime monitor in place of an app that has no replicas."""
    name = request.target.function
    status = request.function.status
    headers = [(b"cache-control", b"no-store")]
    if status.failing or message_of(status.conditions, *OBSTACLES, *SHORTAGES):
        # The reason is omitted because it may quote the app's output.
        return text_response(503, f"{name} can't start", headers)
    return text_response(200, f"{name} is asleep", headers)


def _result_response(result: Result | Part, *, is_head: bool) -> Response:
    """Create the response for a result. Raises `ProtocolError` for an invalid status or header.

    For HEAD and for streams, the function's own content length is used.
    """
    body = result.body or b""
    http = result.http or {"status": 200, "headers": ()}
    status: int = http["status"]
    if not 200 <= status <= 599:
        raise ProtocolError(f"the function returned the invalid status {status}")
    function_headers = [(name.lower(), value) for name, value in http["headers"]]
    # A default type would overwrite that of a cached response (RFC 9111, 4.3.4).
    if status != 304 and not any(name == "content-type" for name, _ in function_headers):
        function_headers.append(("content-type", without_types(result.content_type)))
    # An empty type means that a web server has sent none.
    function_headers = [header for header in function_headers if header != ("content-type", "")]
    headers = _checked_headers(function_headers)
    if status in (204, 304):  # no body is allowed
        return Response(status, headers, b"")
    length = str(len(body))
    if isinstance(result, Part) or (is_head and not body):
        length = next(
            (v for name, v in function_headers if name == "content-length" and v.isdecimal()), ""
        )
    if length:
        headers.append((b"content-length", length.encode()))
    return Response(status, headers, body)


def _checked_headers(function_headers: Iterable[Sequence[str]]) -> list[Header]:
    """Return the headers that a function may set. Raises `ProtocolError` for an invalid one."""
    headers: list[Header] = []
    for name, value in function_headers:
        if not (_is_header_name(name) and _is_header_value(value)):
            raise ProtocolError(f"the function returned an invalid header: {name!r}")
        headers.append((name.lower().encode(), value.encode("latin-1")))
    dropped = hop_by_hop(headers)
    return [pair for pair in headers if pair[0] not in dropped and pair[0] != b"content-length"]
