"""Handles every request to the gateway that isn't proxied to a web app.

Requests for functions bypass Starlette, which is slower. `ROUTES` lists the gateway's endpoints.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator, Callable

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request as StarletteRequest
from starlette.responses import PlainTextResponse
from starlette.responses import Response as StarletteResponse
from starlette.routing import Route

from funker.client.caller_settings import max_body
from funker.client.transport.async_stream_reader import AsyncStreamReader
from funker.client.transport.event_loop import LoopTransport
from funker.gateway.api import (
    controller_status,
    dashboard_files,
    events,
    metrics,
    openapi,
    openfaas,
)
from funker.gateway.api.dashboard_cache import DashboardCache
from funker.gateway.api.mcp import Mcp
from funker.gateway.api.sign_in import handle_sign_in
from funker.gateway.http.cycle import RequestCycle, run_asgi
from funker.gateway.http.parser import Head
from funker.gateway.http.response import error_response
from funker.gateway.request.cache_refresh import FunctionCacheRefresher
from funker.gateway.request.forwarded import ClientAddresses
from funker.gateway.request.function_request import URL_HINT, Request
from funker.gateway.request.routes import GATEWAY_PATHS, Headers, Target, host_of, target_of
from funker.gateway.request.sessions import Sessions
from funker.gateway.request.tracing import Tracer
from funker.gateway.response import streaming
from funker.gateway.response.from_outcome import respond
from funker.gateway.response.intercepts import intercept
from funker.protocol.errors import CallError, PayloadTooLarge, QueueFull, call_error
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.key_permissions import ASYNC
from funker.protocol.messages import Call, Error, Result

#: Limit on the total size of buffered bodies. Above it, only bodies that arrive in one read are
#: accepted.
MAX_BUFFERED_BYTES = 256 * 1024 * 1024
#: Response headers that change the browser's state for the entire host.
_HOST_WIDE_HEADERS = frozenset(
    {b"clear-site-data", b"set-cookie", b"strict-transport-security", b"www-authenticate"}
)
#: The gateway's endpoints that must work before any router has replied.
_ROUTERLESS_PATHS = ("healthz", "metrics")
#: The error for an unknown host name while no router is available to resolve it.
_NO_ROUTER_ERROR = {
    "error": "router_unavailable",
    "message": "the gateway can't resolve this URL to a function, because no router is available",
    "hint": "Try again in a moment. `funker up` starts the controller.",
}


async def healthz(_: StarletteRequest) -> StarletteResponse:
    """Report that the gateway is running."""
    return PlainTextResponse("ok\n")


#: The gateway's endpoints. `request.app.state` provides `router` (a `LoopTransport`), `functions`
#: (a `FunctionCacheRefresher`) and `tools` (a `ToolCache`).
ROUTES = [
    Route("/healthz", healthz),
    *metrics.ROUTES,
    *controller_status.ROUTES,
    *events.ROUTES,
    *openapi.ROUTES,
    *openfaas.ROUTES,
    *dashboard_files.ROUTES,
]


async def _no_route(request: StarletteRequest, error: Exception) -> StarletteResponse:
    assert isinstance(error, HTTPException)
    fields = {
        "error": "not_found" if error.status_code == 404 else "not_allowed",
        "message": f"{request.method} {request.url.path}: {error.detail}",
        "hint": URL_HINT,
    }
    status, headers, body = error_response(error.status_code, fields)
    text_headers = {name.decode(): value.decode() for name, value in headers}
    return StarletteResponse(body, status, {**(error.headers or {}), **text_headers})


class App:
    """Routes a request to a function, the job service, the MCP endpoint or one of `ROUTES`."""

    def __init__(
        self,
        router: LoopTransport,
        *,
        timeout_s: float,
        tracebacks: bool,
        refresher: FunctionCacheRefresher,
        clients: ClientAddresses,
        sessions: Sessions,
        tracer: Tracer | None = None,
        max_buffered_bytes: int = MAX_BUFFERED_BYTES,
    ) -> None:
        self._router = router
        self._tracer = tracer
        self._timeout_s = timeout_s
        self._tracebacks = tracebacks
        self._max_body = max_body()
        self._refresher = refresher
        self._clients = clients
        self._sessions = sessions
        self._cache = refresher.cache
        # The last domains for which a request to a gateway endpoint has refreshed the cache.
        self._checked_domains: deque[str] = deque(maxlen=64)
        # Total bytes of the request and response bodies that are currently in memory.
        self._buffered_bytes = 0
        self._max_buffered_bytes = max_buffered_bytes
        self._dashboard_cache = DashboardCache()
        self._endpoints = Starlette(routes=ROUTES, exception_handlers={HTTPException: _no_route})
        self._endpoints.state.router = router
        self._endpoints.state.functions = refresher
        self._mcp = Mcp(router, self._cache, timeout_s)
        self._endpoints.state.tools = self._mcp.tools

    async def __call__(self, cycle: RequestCycle) -> None:
        path = cycle.head.path.decode("latin-1")
        if self._cache.hosts.is_cross_function_request(cycle.head.headers, path):
            _isolate_cross_function_request(cycle)
        headers = cycle.head.headers
        target = self._cache.target(headers, path)
        needs_refresh = self._needs_refresh(target, cycle.head)
        if needs_refresh or (target is None and self._is_new_domain(host_of(headers), path)):
            is_current = await self._refresher.refresh()
            if not needs_refresh:
                self._checked_domains.append(host_of(headers))
            elif not is_current and target is None:
                await cycle.respond(
                    *error_response(503, _NO_ROUTER_ERROR, [(b"retry-after", b"1")])
                )
                return
            if cycle.try_reroute():
                return
            target = self._cache.target(headers, path)
        if target is not None:
            await self._handle_call(target, cycle)
        elif path.startswith("/async-function/"):
            await self._handle_call(_async_target(path), cycle)
        elif path.rstrip("/") == "/mcp":
            await self._mcp(cycle)
        else:
            await run_asgi(self._endpoints, cycle)

    async def _handle_call(self, target: Target, cycle: RequestCycle) -> None:
        function = self._cache.function_for(target)
        now = time.time_ns()
        request = Request(
            cycle.head,
            target,
            now,
            clients=self._clients,
            function=function,
            sessions=self._sessions,
        )
        if request.is_sign_in_endpoint:
            await cycle.respond(*await handle_sign_in(request, self._router, self._sessions))
            return
        if (intercepted := intercept(request)) is not None:
            await cycle.respond(*intercepted)
            return
        if request.is_reconnect:
            await cycle.respond(204, [], b"")
            return
        buffered_bytes = 0
        span = None

        def count_buffered(size: int) -> None:
            nonlocal buffered_bytes
            buffered_bytes += size
            self._buffered_bytes += size

        try:
            try:
                body, body_stream = await self._read_body(request, cycle, count_buffered)
                call = request.call(body, self._timeout_s, upload=body_stream is not None)
                if body_stream is not None and target.function == ASYNC:
                    raise PayloadTooLarge(
                        f"the body of a job may have at most {self._max_body} bytes",
                        hint="Send a reference to the data, or call /function/ and wait.",
                    )
                if target.function == ASYNC:
                    call = await _validate_job(call, self._router)
                if self._tracer is not None:
                    call, span = self._tracer.begin(call, request)
                call = call.replace(stream=WINDOW_BYTES)
                outcome = await self._outcome(call, body_stream)
                if function.status.http is None and _is_redirect(outcome):  # may be a new app
                    await self._refresher.refresh()
                    request.function = self._cache.function_for(target)
                if isinstance(outcome, AsyncStreamReader):
                    http = outcome.head.http or {"status": 200}
                    outcome = await streaming.send_stream(outcome, request, cycle)
                    if self._tracer is not None and span is not None:
                        self._tracer.end(span, outcome, http["status"])
                    return
            except CallError as error:
                outcome = Error(**error.fields())
            except asyncio.CancelledError:
                if cycle.is_finished:
                    raise
                outcome = Error(code="router_unavailable", message="the gateway is shutting down")
            status, headers, response_body = respond(
                request, outcome, time.time_ns(), tracebacks=self._tracebacks
            )
            if self._tracer is not None and span is not None:
                self._tracer.end(span, outcome, status)
            count_buffered(len(response_body))
            await cycle.respond(status, headers, response_body)
        finally:
            self._buffered_bytes -= buffered_bytes
            if self._tracer is not None and span is not None:
                self._tracer.abort(span)

    async def _outcome(
        self, call: Call, body: AsyncIterator[bytes] | None
    ) -> Result | Error | AsyncStreamReader:
        """Make the call and return its outcome, unless the dashboard cache has a fresh result."""
        if (cached := self._dashboard_cache.get(call)) is not None:
            return cached
        outcome = await self._router.begin_routed(call, body=body)
        self._dashboard_cache.put(call, outcome)
        return outcome

    def _needs_refresh(self, target: Target | None, head: Head) -> bool:
        """Whether routing may depend on a deploy that isn't in the function cache yet."""
        if target is None:
            return not self._is_gateway_endpoint(head.headers, head.path.decode("latin-1"))
        if not target.is_certain or self._cache.function_for(target).status.http is not None:
            return not target.is_certain
        # The router can route calls to a new function, but handling a browser's request (a
        # preflight or a page view) requires the function's HTTP settings.
        return head.method == "OPTIONS" or b"text/html" in dict(head.headers).get(b"accept", b"")

    def _is_new_domain(self, host: str, path: str) -> bool:
        """Whether the host may belong to an app that was just deployed, and has this path too."""
        is_known = host in self._checked_domains or self._cache.hosts.is_dashboard(host)
        is_routerless = path[1:].partition("/")[0] in _ROUTERLESS_PATHS
        return _is_domain(host) and not (is_known or is_routerless)

    def _is_gateway_endpoint(self, headers: Headers, path: str) -> bool:
        """Whether the request is for a gateway endpoint, whichever functions have been deployed."""
        first_segment = path[1:].partition("/")[0]
        host = host_of(headers)
        # Until the cache is loaded, any domain may belong to an app, which can use any path.
        may_be_app = not self._refresher.is_loaded and _is_domain(host)
        if first_segment in ("", "page") or (may_be_app and first_segment not in _ROUTERLESS_PATHS):
            return self._cache.hosts.is_dashboard(host)
        return first_segment in GATEWAY_PATHS or first_segment == "async-function"

    async def _read_body(
        self, request: Request, cycle: RequestCycle, count_buffered: Callable[[int], None]
    ) -> tuple[bytes, AsyncIterator[bytes] | None]:
        """Return `(body, None)`, or `(b"", chunks)` if the body is too large and must be streamed.

        Raises `QueueFull` if the gateway already buffers too many bytes. A body that arrives in one
        read is always accepted, so that large uploads can't starve small requests.
        """
        chunks: list[bytes] = []
        size = request.length
        has_more = True
        while has_more and size <= self._max_body:
            data, has_more = await cycle.read()
            chunks.append(data)
            count_buffered(len(data))
            size = sum(map(len, chunks))
            if not has_more and size <= self._max_body:
                return b"".join(chunks), None
            if has_more and self._buffered_bytes > self._max_buffered_bytes:
                raise QueueFull(
                    f"the gateway already buffers {self._max_buffered_bytes} "
                    "bytes of requests and responses"
                )
        return b"", _remaining_body(chunks, cycle, has_more=has_more)


def _isolate_cross_function_request(cycle: RequestCycle) -> None:
    """Strip cookies and browser credentials when one function's web page calls another function.

    At `shop.localhost`, `/function/add` routes to the function `add`, but the browser sees a single
    origin. Without this, `add` would receive the cookies of `shop` and could overwrite them. And a
    token that the user entered for `shop` would let its scripts call every function that the token
    permits.
    """
    head = cycle.head
    headers = [
        (name, value) for name, value in head.headers if not _is_ambient_credential(name, value)
    ]
    cycle.head = head._replace(headers=headers)
    cycle.stripped_headers = _HOST_WIDE_HEADERS


def _is_ambient_credential(name: bytes, value: bytes) -> bool:
    """Whether the browser attaches this header automatically: cookies or Basic authentication.

    Scripts send their tokens as `Bearer`.
    """
    is_basic_auth = name == b"authorization" and value.lstrip()[:5].lower() == b"basic"
    return is_basic_auth or name == b"cookie"


async def _remaining_body(
    chunks: list[bytes], cycle: RequestCycle, *, has_more: bool
) -> AsyncIterator[bytes]:
    chunks.reverse()
    while chunks:
        yield chunks.pop()
    while has_more:
        data, has_more = await cycle.read()
        yield data


def _is_domain(host: str) -> bool:
    """Whether the host is a domain name, as opposed to an IP address or a service name."""
    return "." in host and host[-1].isalpha()


def _is_redirect(outcome: Result | Error | AsyncStreamReader) -> bool:
    if isinstance(outcome, Error):
        return False
    http = outcome.http if isinstance(outcome, Result) else outcome.head.http
    return http is not None and http["status"] in (301, 302, 303, 307, 308)


def _async_target(path: str) -> Target:
    return Target(ASYNC, path.removeprefix("/async-function"))


async def _validate_job(call: Call, router: LoopTransport) -> Call:
    """Validate a request that submits a job, and expand the function's name to its full name.

    Raises the `CallError` that a direct call of the function or of its callback would raise.
    """

    async def full_name(name: str) -> str:
        reply = await router.query("function", function=name, credential=call.credential)
        if "function" not in reply:
            raise call_error(**reply)
        return str(reply["function"])

    assert call.http is not None
    if call.http["method"] != "POST":
        return call
    callback = dict(call.http["headers"]).get("x-callback-url", "")
    if callback and "://" not in callback:
        await full_name(callback)
    name, path = target_of(f"/function{call.http['path']}")[:2]
    return call.replace(http={**call.http, "path": f"/{await full_name(name)}{path}"})
