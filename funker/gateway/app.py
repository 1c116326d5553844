"""Handles every request to the gateway that isn't proxied to a web app.

Requests for functions bypass Starlette, which is slower. `ROUTES` lists the gateway's endpoints.
"""

from __future__ import annotations

import asyncio
import secrets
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
    openfaas,
)
from funker.gateway.api.dashboard_cache import DashboardCache
from funker.gateway.api.mcp import Mcp
from funker.gateway.api.openapi import endpoint as openapi
from funker.gateway.api.sign_in import handle_sign_in
from funker.gateway.http.cycle import RequestCycle, run_asgi
from funker.gateway.http.parser import Head
from funker.gateway.http.response import error_response
from funker.gateway.leased.caller import LeasedCaller
from funker.gateway.leased.leases import may_use_lease
from funker.gateway.request.admitter import Admitter, Verdicts
from funker.gateway.request.cache_refresh import NO_LIST_ERROR, FunctionCacheRefresher
from funker.gateway.request.errors import Denial
from funker.gateway.request.forwarded import ClientAddresses
from funker.gateway.request.function_request import URL_HINT, Request, is_function_name
from funker.gateway.request.routes import GATEWAY_PATHS, Target, host_of, target_of
from funker.gateway.request.sessions import Sessions
from funker.gateway.request.tracing import RequestTrace, Tracer
from funker.gateway.response import files, streaming
from funker.gateway.response.error_filter import ErrorFilter
from funker.gateway.response.from_outcome import SHUTDOWN_ERROR, respond, respond_denied
from funker.gateway.response.intercepts import intercept
from funker.protocol.errors import (
    CallError,
    PayloadTooLarge,
    QueueFull,
    RouterUnavailable,
    call_error,
)
from funker.protocol.key_permissions import ASYNC, DASHBOARD_FUNCTION, JOBS, SIGNATURES, is_reserved
from funker.protocol.messages import Call, Error, Result
from funker.telemetry.admission import ADMITTED, CLIENT_ADDRESS, AdmissionRequired
from funker.telemetry.proxy_stats import STALE_ACCESS

#: Limit on the total size of buffered bodies. Above it, only bodies that arrive in one read are
#: accepted.
MAX_BUFFERED_BYTES = 256 * 1024 * 1024
#: Response headers that change the browser's state for the entire host.
_HOST_WIDE_HEADERS = frozenset(
    {b"clear-site-data", b"set-cookie", b"strict-transport-security", b"www-authenticate"}
)
#: How long a request waits for a new gateway's first list of functions. It outlasts a failover.
FIRST_LIST_TIMEOUT_S = 10.0
#: The first path segments of the endpoints that must work before any router has replied.
_MONITORING_PATHS = ("healthz", "metrics")
_DASHBOARD_PATHS = ("", "page")
#: For this long after the gateway starts, these endpoints also wait for the list of functions,
#: because an app may have been deployed to any host name. Health checks time out after 2 s or more.
STARTUP_GRACE_S = 1.0
_ASYNC_PREFIX = "/async-function/"
#: After these errors, nothing has run, and the request is admitted and sent again.
_REPEATED_CODES = (STALE_ACCESS, AdmissionRequired.code)
#: The built-in functions that run or describe other functions, and so heed their policies.
_CLIENT_AWARE_FUNCTIONS = frozenset((ASYNC, JOBS, DASHBOARD_FUNCTION, SIGNATURES))


async def healthz(request: StarletteRequest) -> StarletteResponse:
    """Report that the gateway is running, or with `?ready` that it can route requests.

    It stays ready while the router is down, or a failover would take all gateways out of use.
    """
    if "ready" in request.query_params and not request.app.state.functions.is_loaded:
        return PlainTextResponse("no router has sent the list of functions yet\n", 503)
    return PlainTextResponse("ok\n")


#: The gateway's endpoints. `request.app.state` provides `router` (a `LoopTransport`), `functions`
#: (a `FunctionCacheRefresher`), `clients` (`ClientAddresses`) and `admitter`.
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
        tracebacks: bool,
        refresher: FunctionCacheRefresher,
        clients: ClientAddresses,
        sessions: Sessions,
        admitter: Admitter,
        leased: LeasedCaller | None = None,
        tracer: Tracer | None = None,
        max_buffered_bytes: int = MAX_BUFFERED_BYTES,
    ) -> None:
        self._router = router
        self._leased = leased
        self._tracer = tracer
        self._tracebacks = tracebacks
        self._max_body = max_body()
        self._refresher = refresher
        self._clients = clients
        self._sessions = sessions
        self._admitter = admitter
        self._cache = refresher.cache
        self._grace_ends_at = time.monotonic() + STARTUP_GRACE_S
        # The last domains for which a request to a gateway endpoint has refreshed the cache.
        self._checked_domains: deque[str] = deque(maxlen=64)
        # Total bytes of the request and response bodies that are currently in memory.
        self._buffered_bytes = 0
        self._max_buffered_bytes = max_buffered_bytes
        self._errors = ErrorFilter(router)
        self._dashboard_cache = DashboardCache()
        self._endpoints = Starlette(routes=ROUTES, exception_handlers={HTTPException: _no_route})
        self._endpoints.state.router = router
        self._endpoints.state.clients = clients
        self._endpoints.state.functions = refresher
        self._endpoints.state.admitter = admitter
        self._mcp = Mcp(router, refresher, admitter)

    async def __call__(self, cycle: RequestCycle) -> None:
        head = cycle.head
        path = head.path.decode("latin-1")
        target = self._cache.target(head.headers, path)
        error = None
        if target is None or not (function := self._cache.function_for(target)).is_listed:
            try:
                error = await self._complete_cache(head, path)
            except asyncio.CancelledError:
                if cycle.is_finished:
                    raise
                error = SHUTDOWN_ERROR
            if error is None and cycle.try_reroute():
                return
            target = self._cache.target(head.headers, path)
        elif function.is_proxied and cycle.try_reroute():
            return  # its settings have arrived between the dispatch and the start of this task
        if self._cache.hosts.is_cross_function_request(head.headers, path):
            _isolate_cross_function_request(cycle)
        if target is None and path.startswith(_ASYNC_PREFIX):
            target = _async_target(path)
        if error is not None:
            await self._refuse(target or Target("", path), cycle, error)
        elif target is not None:
            try:
                await self._handle_call(target, cycle)
            except Denial as denial:
                request = self._request(target, cycle.head)
                await cycle.refuse(*respond_denied(request, denial, time.time_ns()))
        elif path.rstrip("/") == "/mcp":
            await self._mcp(cycle)
        else:
            await run_asgi(self._endpoints, cycle)

    async def _complete_cache(self, head: Head, path: str) -> Error | None:
        """Load what routing the request may depend on. Return the error if that fails."""
        if not self._refresher.is_loaded:
            if self._works_without_list(host_of(head.headers), path):
                await self._refresher.wait_until_loaded(self._grace_ends_at - time.monotonic())
                return None
            if not await self._refresher.wait_until_loaded(FIRST_LIST_TIMEOUT_S):
                return NO_LIST_ERROR
        if not await self._refresh_routes(head, path):
            return NO_LIST_ERROR
        return await self._look_up_function(head, path)

    def _works_without_list(self, host: str, path: str) -> bool:
        """Whether the request is a health check of the gateway, or for the dashboard's files."""
        first_segment = _first_segment(path)
        if self._cache.hosts.is_dashboard(host):
            return first_segment in _MONITORING_PATHS + _DASHBOARD_PATHS
        # Any other domain may belong to an app, which can use any path.
        return first_segment in _MONITORING_PATHS and not _is_domain(host)

    async def _refresh_routes(self, head: Head, path: str) -> bool:
        """Refresh the cache if the address may be new. Return False if it stays unresolved."""
        host = host_of(head.headers)
        if (target := self._cache.target(head.headers, path)) is not None:
            return target.is_certain or await self._refresher.refresh()
        if not self._is_gateway_endpoint(host, path):
            return await self._refresher.refresh()
        # An app that was just deployed to this domain would have the gateway's paths too.
        is_checked = host in self._checked_domains or self._cache.hosts.is_dashboard(host)
        if _is_domain(host) and not is_checked and self._router.is_attached:
            await self._refresher.refresh()
            self._checked_domains.append(host)
        return True

    def _is_gateway_endpoint(self, host: str, path: str) -> bool:
        first_segment = _first_segment(path)
        if first_segment in _DASHBOARD_PATHS:
            return self._cache.hosts.is_dashboard(host)
        return first_segment in GATEWAY_PATHS or first_segment == "async-function"

    async def _look_up_function(self, head: Head, path: str) -> Error | None:
        """Load the settings of the function that the request calls, or submits a job to."""
        target = self._cache.target(head.headers, path)
        if target is None and path.startswith(_ASYNC_PREFIX) and head.method == "POST":
            target = target_of(path.removeprefix(_ASYNC_PREFIX))
        if target is None or is_reserved(target.function) or not is_function_name(target.function):
            return None
        if self._cache.function_for(target).is_listed:
            return None
        credential = self._request(target, head).credential
        return await self._refresher.look_up(target.function, credential)

    def _request(self, target: Target, head: Head) -> Request:
        return Request(
            head,
            target,
            time.time_ns(),
            clients=self._clients,
            function=self._cache.function_for(target),
            sessions=self._sessions,
        )

    async def _refuse(self, target: Target, cycle: RequestCycle, error: Error) -> None:
        request = self._request(target, cycle.head)
        request.request_id = request.request_id or secrets.token_hex(16)
        response = respond(request, error, time.time_ns())
        if self._tracer is not None and target.function:
            RequestTrace(self._tracer, request).end(response.status, 0, error.code, error.message)
        await cycle.respond(*response)

    async def _handle_call(self, target: Target, cycle: RequestCycle) -> None:
        """Raises `Denial`."""
        request = self._request(target, cycle.head)
        if request.function.policies and not self._admits_now(request, cycle):
            request = await self._admit(request, cycle)
            if cycle.try_reroute():
                return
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
                if (download := files.url_fields(request)) is not None:
                    await files.send(self._router, request, cycle, download)
                    return
                body, body_stream = await self._read_body(request, cycle, count_buffered)
                call = request.call(body, upload=body_stream is not None)
                if body_stream is not None and target.function == ASYNC:
                    raise PayloadTooLarge(
                        f"the body of a job may have at most {self._max_body} bytes",
                        hint="Send a reference to the data, or call /function/ and wait.",
                    )
                verdicts = None
                if target.function in _CLIENT_AWARE_FUNCTIONS:
                    verdicts = Verdicts()
                    call = await self._for_job_service(call, request, cycle.head, verdicts)
                if self._tracer is not None:
                    call, span = self._tracer.begin(call, request)
                outcome = await self._outcome(call, body_stream)
                while isinstance(outcome, Error) and outcome.code in _REPEATED_CODES:
                    verdicts = verdicts or Verdicts()
                    request = await self._admit_again(request, cycle, outcome, verdicts)
                    repeated = request.call(body, upload=call.upload)
                    if target.function in _CLIENT_AWARE_FUNCTIONS:
                        repeated = await self._for_job_service(
                            repeated, request, cycle.head, verdicts
                        )
                    call = repeated.replace(traceparent=call.traceparent)
                    outcome = await self._outcome(call, body_stream)
                if isinstance(outcome, AsyncStreamReader):
                    http = outcome.head.http or {"status": 200}
                    outcome = await streaming.send_stream(outcome, request, cycle, self._errors)
                    if self._tracer is not None and span is not None:
                        self._tracer.end(span, outcome, http["status"])
                    return
                if isinstance(outcome, Result) and files.may_have_files(outcome, request):
                    if (download := files.whole_file(outcome, request)) is not None:
                        await files.send(self._router, request, cycle, download, outcome.http)
                        if self._tracer is not None and span is not None:
                            self._tracer.end(span, outcome, (outcome.http or {}).get("status", 200))
                        return
                    outcome = files.with_urls(outcome, request)
            except CallError as error:
                outcome = Error(**error.fields())
            except asyncio.CancelledError:
                if cycle.is_finished:
                    raise
                outcome = SHUTDOWN_ERROR
            visible = outcome
            if isinstance(outcome, Error):
                visible = await self._errors.for_request(outcome, request)
            status, headers, response_body = respond(
                request, visible, time.time_ns(), tracebacks=self._tracebacks
            )
            if self._tracer is not None and span is not None:
                self._tracer.end(span, outcome, status)
            count_buffered(len(response_body))
            await cycle.respond(status, headers, response_body)
        finally:
            self._buffered_bytes -= buffered_bytes
            if self._tracer is not None and span is not None:
                self._tracer.abort(span)

    def _admits_now(self, request: Request, cycle: RequestCycle) -> bool:
        return self._admitter.admits_now(request, cycle.incoming, _runs(request))

    async def _admit(self, request: Request, cycle: RequestCycle) -> Request:
        """Return the request with the current settings, which have admitted it. Raises `Denial`."""
        await self._admitter.require_request(request, cycle.incoming, _runs(request))
        return self._request(request.target, cycle.head)

    async def _admit_again(
        self, request: Request, cycle: RequestCycle, error: Error, verdicts: Verdicts
    ) -> Request:
        """Return the request to repeat after one of `_REPEATED_CODES`.

        Raises `Denial` or `CallError`.
        """
        head = cycle.head
        if error.code == AdmissionRequired.code:
            client = self._admitter.client(head.client, head.headers, request.token)
            try:
                await self._admitter.admit_jobs(error, client, verdicts)
            except Denial:
                self._admitter.refund(request, cycle.incoming)
                raise
        elif not (error.retry_safe and await self._refresher.refresh()):
            raise RouterUnavailable(error.message, hint=error.hint)
        request = self._request(request.target, head)
        return request if self._admits_now(request, cycle) else await self._admit(request, cycle)

    async def _for_job_service(
        self, call: Call, request: Request, head: Head, verdicts: Verdicts
    ) -> Call:
        """Return the call with its client's address, or the verdicts of functions on the client."""
        if call.function in (DASHBOARD_FUNCTION, SIGNATURES):
            address = self._admitter.known_address(head.client, head.headers)
            return call.replace(http={**(call.http or {}), CLIENT_ADDRESS: address})
        if request.function.policies:
            verdicts.tags[request.function.name] = request.function.access_tag
        if call.function == ASYNC:
            call = await _validate_job(call, self._router)
        admitted = verdicts.to_json()
        return call.replace(http={**(call.http or {}), ADMITTED: admitted}) if admitted else call

    async def _outcome(
        self, call: Call, body: AsyncIterator[bytes] | None
    ) -> Result | Error | AsyncStreamReader:
        """Make the call and return its outcome, unless the dashboard cache has a fresh result."""
        if self._leased is not None and may_use_lease(call):
            return await self._leased.begin(call)
        if (cached := self._dashboard_cache.get(call)) is not None:
            return cached
        outcome = await self._router.begin_routed(call, body=body)
        self._dashboard_cache.put(call, outcome)
        return outcome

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


def _runs(request: Request) -> int:
    """Return 1 if the request would run its function, and 0 if it gets another response."""
    if request.target.function == ASYNC:
        return int(request.method == "POST")
    return int(not (request.is_sign_in_endpoint or request.is_reconnect or intercept(request)))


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


def _first_segment(path: str) -> str:
    return path[1:].partition("/")[0]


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
