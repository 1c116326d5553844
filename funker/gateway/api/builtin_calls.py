"""Helpers for endpoints that call the built-in functions `funker.fleet` and `funker.jobs`.

`/system/` and `/events/` share this code. Each call uses the request's token.
"""

from __future__ import annotations

from starlette.requests import Request

from funker.client.builtin_request import BuiltinRequest
from funker.client.caller_settings import max_body
from funker.gateway.request.admitter import Admitter, Client
from funker.gateway.request.headers import endpoint_credential
from funker.gateway.response.from_outcome import STATUS
from funker.protocol.errors import CallError, PayloadTooLarge
from funker.protocol.messages import Call
from funker.protocol.status import RouterStatus
from funker.spec.policies.allowed_ips import refusing
from funker.telemetry.admission import ALLOW_LISTS_QUERY, POLICIES

#: Default deadline of a call to a built-in function.
CALL_TIMEOUT_S = 30.0
#: Longer deadlines by operation, in seconds. A new secret value needs a preflight in each function.
_OPERATION_TIMEOUTS_S = {"secret_set": 900.0}
#: Operations that are retried if the serving process dies. Events are deduplicated by their ids.
_IDEMPOTENT_REQUESTS = frozenset({"publish"})


def credential(http: Request) -> str:
    """Return the SHA-256 of a request's token, by which the router identifies the key."""
    return endpoint_credential(dict(http.headers.raw))


def client_of(http: Request) -> Client:
    admitter: Admitter = http.app.state.admitter
    peer = http.client.host if http.client else ""
    return admitter.client(peer, http.headers.raw, credential(http))


async def visible_status(http: Request, what: str) -> tuple[RouterStatus, frozenset[str]]:
    """Query a status, and remove the functions whose allow lists refuse the client.

    Also returns their names. Raises `CallError`.
    """
    router = http.app.state.router
    status = RouterStatus.from_json(await router.query(what, credential=credential(http)))
    has_policies = any(POLICIES in (function.http or {}) for function in status.functions.values())
    if not (has_policies or any(each.subject for each in status.conditions)):
        return status, frozenset()
    lists = await router.query(ALLOW_LISTS_QUERY, credential=credential(http))
    peer = http.client.host if http.client else ""
    hidden = refusing(lists or {}, http.app.state.admitter.known_address(peer, http.headers.raw))
    for name in hidden:
        status.functions.pop(name, None)
    status.conditions = [each for each in status.conditions if each.subject not in hidden]
    return status, hidden


def cross_site_error(http: Request) -> str:
    """Return the error message for a cross-site request (CSRF protection), or "" for others."""
    is_cross_site = http.headers.get("sec-fetch-site") == "cross-site"
    return "cross-site requests are not allowed" if is_cross_site else ""


async def read_body(http: Request) -> bytes:
    """Read a request's complete body. Raises `PayloadTooLarge`."""
    body = bytearray()
    async for chunk in http.stream():
        body += chunk
        if len(body) > max_body():
            raise PayloadTooLarge(f"the body has more than {max_body()} bytes")
    return bytes(body)


async def call_builtin[T](http: Request, request: BuiltinRequest[T]) -> T:
    """Send a request with the HTTP client's token, and return the result. Raises `CallError`."""
    return request.result(await http.app.state.router.run_routed(builtin_call(http, request)))


def builtin_call[T](http: Request, request: BuiltinRequest[T]) -> Call:
    call = request.call(
        deadline=_OPERATION_TIMEOUTS_S.get(request.operation, CALL_TIMEOUT_S),
        idempotent=request.operation in _IDEMPOTENT_REQUESTS,
    )
    return call.replace(credential=credential(http))


def status_of(error: CallError) -> int:
    """Return the HTTP status of a failed call.

    An error that the function raised deliberately is a client error (400). An error with a
    traceback is a bug in the function.
    """
    is_client_error = error.code == "function_error" and not error.traceback
    return 400 if is_client_error else STATUS.get(error.code, 500)
