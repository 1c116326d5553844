"""Chooses the handler of a request: the reverse proxy, or else the gateway's app."""

from __future__ import annotations

import time

from funker.gateway.http.connection import IncomingRequest, RequestHandler
from funker.gateway.http.cycle import Handle, RequestCycle
from funker.gateway.http.parser import Head
from funker.gateway.proxy.proxy_request import ProxyRequest
from funker.gateway.proxy.reservations import Reservations
from funker.gateway.request.admitter import Admitter
from funker.gateway.request.cache_refresh import FunctionCacheRefresher
from funker.gateway.request.forwarded import ClientAddresses
from funker.gateway.request.function_request import Request
from funker.gateway.request.routes import Target
from funker.gateway.request.sessions import Sessions
from funker.gateway.request.tracing import RequestTrace, Tracer
from funker.gateway.response.intercepts import intercept
from funker.telemetry.proxy_stats import STALE_ACCESS


class Dispatcher:
    """Proxies requests for web apps, and passes all other requests to `app`."""

    def __init__(
        self,
        app: Handle,
        reservations: Reservations,
        refresher: FunctionCacheRefresher,
        clients: ClientAddresses,
        sessions: Sessions,
        admitter: Admitter,
        tracer: Tracer | None = None,
    ) -> None:
        self._app = app
        self._sessions = sessions
        self._admitter = admitter
        self._reservations = reservations
        self._tracer = tracer
        self._refresher = refresher
        self._cache = refresher.cache
        self._clients = clients

    def target(self, head: Head) -> Target | None:
        return self._cache.target(head.headers, head.path.decode("latin-1"))

    def handler_for(self, incoming: IncomingRequest) -> RequestHandler:
        proxy = self._proxy_handler(incoming, is_looked_up=False)
        return proxy or RequestCycle(incoming, self._app, self._proxy_handler)

    def _fallback(self, incoming: IncomingRequest, code: str) -> RequestHandler:
        """Return the handler for a request whose reservation failed with this error code."""
        if code == STALE_ACCESS:
            return RequestCycle(incoming, self._start_over, self._proxy_handler)
        return RequestCycle(incoming, self._app, lambda _: None)  # proxying would fail again

    async def _start_over(self, cycle: RequestCycle) -> None:
        """Handle a request again, with the function's current settings."""
        await self._refresher.refresh()
        if not cycle.try_reroute():
            await self._app(cycle)

    def _proxy_handler(
        self, incoming: IncomingRequest, *, is_looked_up: bool = True
    ) -> ProxyRequest | None:
        """Return a handler that proxies the request.

        None if the function has no web server or accepts only calls, or if the gateway responds
        itself. Also None if the function's settings aren't cached, until `app` has looked them up,
        and if they don't admit the client, until `app` has decided that.
        """
        head = incoming.head
        path = head.path.decode("latin-1")
        target = self._cache.target(head.headers, path)
        if target is None or not target.is_certain:
            return None
        function = self._cache.function_for(target)
        if not (function.is_listed or is_looked_up):
            return None
        if not (function.is_proxied or (head.upgrade and function.may_be_proxied)):
            return None
        if self._cache.hosts.is_cross_function_request(head.headers, path):
            return None
        request = Request(
            head,
            target,
            time.time_ns(),
            clients=self._clients,
            function=function,
            sessions=self._sessions,
        )
        if request.is_sign_in_endpoint or intercept(request) is not None:
            return None
        if function.policies and not self._admitter.admits_now(request, incoming):
            return None
        trace = RequestTrace(self._tracer, request) if self._tracer is not None else None
        return ProxyRequest(
            incoming, request, self._reservations, self._cache, trace, self._fallback
        )
