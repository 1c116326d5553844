"""Sign-in and sign-out endpoints of a private web app, under `/.funker/` at the app's host name.

`html_pages` renders the sign-in page, which is also the response to any unauthorized navigation.
"""

from __future__ import annotations

import time

from funker.admin import dashboard_api
from funker.client.transport.event_loop import LoopTransport
from funker.gateway.http.response import Response, error_response
from funker.gateway.request.function_request import Request
from funker.gateway.request.routes import host_of
from funker.gateway.request.sessions import CLEAR_COOKIE, Sessions
from funker.gateway.response import html_pages
from funker.gateway.response.from_outcome import STATUS
from funker.protocol.errors import CallerError, CallError, Unauthorized, call_error
from funker.protocol.http_tokens import APP_CREDENTIAL_PREFIX, TOKEN_PREFIX, credential

#: Timeout for exchanging a sign-in code with the controller.
CODE_EXCHANGE_TIMEOUT_S = 10.0
#: Carries the token or code. Other origins can't send a custom header with cookies, which prevents
#: CSRF.
_SIGN_IN_HEADER = b"funker-sign-in"


async def handle_sign_in(request: Request, router: LoopTransport, sessions: Sessions) -> Response:
    """Handle a request for which `Request.is_sign_in_endpoint` is true."""
    if request.target.path.endswith("/sign-out"):
        page = html_pages.sign_in(request, 200, "You are signed out.")
        return page._replace(headers=[*page.headers, CLEAR_COOKIE])
    if (token_or_code := request.client_headers.get(_SIGN_IN_HEADER)) is None:
        return html_pages.sign_in(request, 200, "Sign in to open this app.")
    try:
        token_hash = await _credential(token_or_code.decode("latin-1"), request, router)
        reply = await router.query(
            "function", function=request.target.function, credential=token_hash
        )
        if reply.get("code") == Unauthorized.code:
            raise Unauthorized("This token or link doesn't open this app.")
        if "function" not in reply:
            raise call_error(**reply)
    except CallError as error:
        fields = {"error": error.code, "message": error.message}
        return error_response(STATUS.get(error.code, 500), fields)
    headers = [(b"cache-control", b"no-store")]
    if token_or_code:
        headers.append(
            sessions.cookie(token_hash, host_of(request.client_headers.items()), time.time())
        )
    return Response(204, headers, b"")


async def _credential(token_or_code: str, request: Request, router: LoopTransport) -> str:
    """Return the credential for a token, or for the code in an invitation link. Raises `CallError`.

    The sign-in page sends an empty value to check that the browser has stored the cookie.
    """
    if token_or_code.startswith(TOKEN_PREFIX):
        return credential(token_or_code)
    if not token_or_code:
        if not request.has_session:
            raise Unauthorized("This browser doesn't keep the cookie. Allow cookies for this site.")
        return request.credential
    exchange = dashboard_api.sign_in(token_or_code[:100])
    outcome = await router.run_routed(exchange.call(deadline=CODE_EXCHANGE_TIMEOUT_S))
    try:
        token = exchange.result(outcome)["token"]
    except CallerError:  # the code is unknown
        token = ""
    if not token.startswith(APP_CREDENTIAL_PREFIX):
        raise Unauthorized("This link has been used, or has expired. Ask for a new one.")
    return token.removeprefix(APP_CREDENTIAL_PREFIX)
