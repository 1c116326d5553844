"""Handles the proxy port: proxies requests to adopted services, and serves Traefik's routes."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping
from typing import Any

from funker.adoption.traefik.loading_page import break_loading_page
from funker.client.transport.event_loop import MIN_STATUS_INTERVAL_S, LoopTransport
from funker.gateway.adopted import provider
from funker.gateway.adopted.clearance import Copy, judge
from funker.gateway.adopted.directory import Directory, Route, Signer
from funker.gateway.adopted.provider_endpoint import MAX_READING_AGE_S, NO_ROUTER, ProviderEndpoint
from funker.gateway.adopted.traefik_api import TraefikApi
from funker.gateway.http.connection import IncomingRequest, RequestHandler
from funker.gateway.http.cycle import RequestCycle
from funker.gateway.http.parser import Head
from funker.gateway.http.response import Response, text_response
from funker.gateway.proxy.proxy_request import ProxyRequest
from funker.gateway.proxy.reservations import Reservations
from funker.gateway.request.admitter import Admitter
from funker.gateway.request.adopted_request import AdoptedRequest
from funker.gateway.request.cache_refresh import FunctionCacheRefresher
from funker.gateway.request.errors import Denial
from funker.gateway.request.routes import Target
from funker.gateway.request.tracing import RequestTrace, Tracer
from funker.gateway.response.from_outcome import respond_denied
from funker.protocol.errors import CallError
from funker.protocol.upstreams import (
    TRAEFIKS_ENTRY,
    UNOBSERVED,
    UPSTREAMS_QUERY,
    ReportedTraefik,
    Upstream,
)
from funker.telemetry.proxy_stats import STALE_ACCESS

#: How long a request waits for a new gateway's first list of services. It outlasts a failover.
FIRST_LIST_TIMEOUT_S = 10.0
#: Without a router for this long, the health check fails, so that Traefik goes to the tasks itself.
#: Until then, requests wait for the next router.
ROUTERLESS_TIMEOUT_S = 5.0
#: How long a request waits for Traefik's API. It outlasts Traefik's next poll, which may enable it.
API_WAIT_S = 10.0
#: Requests that wake a service share a reading of this age, in seconds. Also the delay of a retry.
FRESH_READING_AGE_S = 0.1

_NO_STORE = (b"cache-control", b"no-store")
_NO_SERVICE = text_response(
    404,
    "No adopted service has this route, or the proxy's routes are outdated. See `funker ls`.",
    [_NO_STORE],
)
_CANNOT_WAKE = text_response(503, "The service can't start. See `funker ls`.", [_NO_STORE])
_UNVERIFIED = text_response(
    503, "The proxy's routes can't be verified. See `funker ls`.", [(b"retry-after", b"5")]
)


class ProxyPort:
    def __init__(
        self,
        reservations: Reservations,
        refresher: FunctionCacheRefresher,
        admitter: Admitter,
        signer: Signer,
        tracer: Tracer | None = None,
    ) -> None:
        self._router: LoopTransport = reservations.router
        self._reservations = reservations
        self._refresher = refresher
        self._cache = refresher.cache
        self._admitter = admitter
        self._tracer = tracer
        self.directory = Directory({}, signer)
        self._api = TraefikApi(signer)
        self._endpoint = ProviderEndpoint(self._router, signer, self._api, lambda: self.directory)
        self._is_loaded = asyncio.Event()
        self._health_reports: set[asyncio.Task[None]] = set()
        self._attached_at = time.monotonic()
        #: Set when the gateway begins to shut down.
        self.is_closing = False

    async def follow(self) -> None:
        """Apply the router's list of services, until the connection to the router is closed."""
        while not self._router.is_closed:
            with contextlib.suppress(CallError):  # retry with the next router
                async for reply in self._router.watch(UPSTREAMS_QUERY):
                    if reply is not None:
                        self._update(reply)
            await asyncio.sleep(MIN_STATUS_INTERVAL_S)

    def _update(self, reply: Mapping[str, Any]) -> None:
        upstreams = {
            name: Upstream.from_json(reply[name]) for name in reply if name != TRAEFIKS_ENTRY
        }
        traefiks = tuple(map(ReportedTraefik.from_json, reply[TRAEFIKS_ENTRY]["all"]))
        if (upstreams, traefiks) != (self.directory.upstreams, self.directory.traefiks):
            self.directory = self.directory.followed_by(upstreams, time.monotonic(), traefiks)
        self._is_loaded.set()

    def on_tick(self, now: float) -> None:
        if self._router.is_attached:
            self._attached_at = now
        self.directory.expire_headers(now)

    def target(self, head: Head) -> Target | None:
        route = self.directory.route(head)
        return route and _target(route, head)

    def handler_for(self, incoming: IncomingRequest) -> RequestHandler:
        return self._service_handler(incoming) or self._own_handler(incoming)

    # Requests for adopted services

    def _service_handler(self, incoming: IncomingRequest) -> RequestHandler | None:
        if (route := self.directory.route(incoming.head)) is None:
            return None
        upstream = self.directory.upstreams[route.service]
        is_refused = upstream.is_blocked or upstream.has_unconfirmed_routes
        if is_refused or (route.is_untied and not upstream.is_discovered):
            return RequestCycle(
                incoming,
                lambda cycle: self._proxy_if_allowed(cycle, route),
                lambda _: self._proxy_handler(incoming, route),
            )
        return self._proxy_handler(incoming, route)

    def _proxy_handler(self, incoming: IncomingRequest, route: Route) -> RequestHandler:
        target = _target(route, incoming.head)
        function = self._cache.function_for(target)
        request = AdoptedRequest(incoming.head, target, time.time_ns(), function)
        if function.policies:
            peer = incoming.head.client
            request.is_from_traefik = self.directory.is_from_traefik(peer, request.client_headers)
        if function.policies and not self._admitter.admits_now(request, incoming):
            return RequestCycle(
                incoming,
                lambda cycle: self._proxy_if_admitted(cycle, request),
                lambda _: self._proxy_handler(incoming, route),
            )
        if not function.status.replicas:
            request.avoids_loading_page = self._breaks_loading_page(incoming.head.client, route)
        trace = RequestTrace(self._tracer, request) if self._tracer is not None else None
        return ProxyRequest(
            incoming, request, self._reservations, self._cache, trace, self._fallback
        )

    def _breaks_loading_page(self, peer: str, route: Route) -> bool:
        """Whether one of Traefik's middlewares for a service may do so."""
        routes = self.directory.upstreams.get(route.service, Upstream()).routes
        if not routes:
            return False
        if (config := self._api.latest(peer)) is not None:
            return config.breaks_loading_page(routes)
        return self.directory.traefik_at(peer).has_entry_point_middlewares or any(
            break_loading_page(router["middlewares"], routes["middlewares"])
            for router in routes["routers"].values()
        )

    async def _proxy_if_admitted(self, cycle: RequestCycle, request: AdoptedRequest) -> None:
        try:
            await self._admitter.require_request(request, cycle.incoming)
        except Denial as denial:
            await cycle.refuse(*respond_denied(request, denial, time.time_ns()))
        else:
            cycle.try_reroute()

    def _fallback(self, incoming: IncomingRequest, code: str) -> RequestHandler:
        """Return the handler for a request whose reservation failed with this error code."""
        handle = self._start_over if code == STALE_ACCESS else self._respond
        return RequestCycle(incoming, handle, self._service_handler)

    async def _start_over(self, cycle: RequestCycle) -> None:
        """Handle a request again, with the service's current settings."""
        await self._refresher.refresh()
        if not cycle.try_reroute():
            await cycle.respond(*_NO_SERVICE)

    async def _proxy_if_allowed(self, cycle: RequestCycle, route: Route) -> None:
        if refusal := await self._refusal(cycle.head, route):
            await cycle.respond(*refusal)
        else:
            cycle.try_reroute()

    async def _refusal(self, head: Head, route: Route) -> Response | None:
        """Return the response to a request that its service must not get.

        Traefik may lack the service's original routers now. So a request by an untied copy may be
        one for a router that was added to a file since Traefik fetched that copy.
        """
        is_waking = not self._cache.function_for(_target(route, head)).status.replicas
        max_age_s = FRESH_READING_AGE_S if is_waking else MAX_READING_AGE_S
        deadline = time.monotonic() + API_WAIT_S
        while (upstream := self.directory.upstreams.get(route.service)) is not None:
            if upstream.is_blocked:
                return _CANNOT_WAKE
            if upstream.has_unconfirmed_routes:
                return _UNVERIFIED
            if not (route.is_untied and upstream.routes):
                return None
            traefik = self.directory.traefik_at(head.client)
            config = await self._api.read(head.client, traefik, max_age_s=max_age_s)
            copy, verdict = judge(upstream, traefik, config)
            is_unreadable = verdict.kind == UNOBSERVED and verdict.delay_s > 0
            if copy is Copy.UNTIED and not is_unreadable:
                return None
            if max_age_s > FRESH_READING_AGE_S:  # another process may have seen a later state
                max_age_s = FRESH_READING_AGE_S
            elif not is_unreadable:
                break
            elif time.monotonic() > deadline:
                return _UNVERIFIED
            else:
                await asyncio.sleep(FRESH_READING_AGE_S)
        return _NO_SERVICE

    # Requests for the gateway itself

    def _own_handler(self, incoming: IncomingRequest) -> RequestHandler:
        return RequestCycle(incoming, self._respond, self._service_handler)

    async def _respond(self, cycle: RequestCycle) -> None:
        if not self._is_loaded.is_set():
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._is_loaded.wait(), FIRST_LIST_TIMEOUT_S)
            if cycle.try_reroute():
                return
        head = cycle.head
        path = head.path.decode("latin-1")
        if not self._is_loaded.is_set():
            response = NO_ROUTER
        elif path == provider.HEALTH_PATH:
            response = self._health_response(head)
        elif path == provider.DOCUMENT_PATH:
            response = await self._endpoint.document_response(head)
        else:
            response = _NO_SERVICE
        await cycle.respond(*response)

    def _health_response(self, head: Head) -> Response:
        if self.is_closing or time.monotonic() > self._attached_at + ROUTERLESS_TIMEOUT_S:
            return NO_ROUTER
        # In the background, because a slow API of Traefik must not fail the health check.
        report = asyncio.create_task(self._endpoint.on_health_check(head))
        self._health_reports.add(report)
        report.add_done_callback(self._health_reports.discard)
        return text_response(200, "ok")


def _target(route: Route, head: Head) -> Target:
    return Target(route.service, head.path.decode("latin-1"), own_host=True, is_adopted=True)
