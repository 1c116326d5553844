"""Handles the proxy port: proxies requests to adopted services, and serves Traefik's routes."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterable, Mapping

from funker.client.transport.event_loop import MIN_STATUS_INTERVAL_S, LoopTransport
from funker.gateway.adopted import provider
from funker.gateway.adopted.directory import Directory, Signer
from funker.gateway.adopted.provider import Document, Selection
from funker.gateway.http.connection import IncomingRequest, RequestHandler
from funker.gateway.http.cycle import RequestCycle
from funker.gateway.http.parser import Head
from funker.gateway.http.response import JSON, Response, text_response
from funker.gateway.proxy.leases import Leases
from funker.gateway.proxy.proxy_request import ProxyRequest
from funker.gateway.request.adopted_request import AdoptedRequest
from funker.gateway.request.cache_refresh import ROUTER_QUERY_TIMEOUT_S
from funker.gateway.request.function_cache import FunctionCache
from funker.gateway.request.headers import credential_of
from funker.gateway.request.routes import Target
from funker.gateway.request.tracing import RequestTrace, Tracer
from funker.protocol.errors import CallError, Unauthorized
from funker.protocol.key_permissions import TRAEFIK
from funker.protocol.messages import Provided
from funker.protocol.upstreams import UPSTREAMS_QUERY, Upstream
from funker.spec.adoption.traefik.provider import ProvidedService

#: How long a request waits for a new gateway's first list of services. It outlasts a failover.
FIRST_LIST_TIMEOUT_S = 10.0
#: Without a router for this long, the health check fails, so that Traefik goes to the tasks itself.
#: Until then, requests wait for the next router.
ROUTERLESS_TIMEOUT_S = 5.0
#: The number of documents to cache, which is one for each Traefik.
MAX_CACHED_DOCUMENTS = 64
#: The number of recent documents whose health checks still count.
MAX_KNOWN_VERSIONS = 64

_UNAVAILABLE = text_response(503, "No router responds.", [(b"retry-after", b"1")])
_NO_SERVICE = text_response(
    404, "No adopted service has this route, or the proxy's routes are outdated. See `funker ls`."
)
_NO_TOKEN = text_response(
    401,
    f"Send `Authorization: Bearer TOKEN`. `funker keys create NAME --call {TRAEFIK}` makes one.",
    [(b"www-authenticate", b'Bearer realm="funker"')],
)


class ProxyPort:
    def __init__(
        self, leases: Leases, cache: FunctionCache, signer: Signer, tracer: Tracer | None = None
    ) -> None:
        self._router: LoopTransport = leases.router
        self._leases = leases
        self._cache = cache
        self._signer = signer
        self._tracer = tracer
        self.directory = Directory({}, signer)
        self._is_loaded = asyncio.Event()
        self._documents: dict[Selection, Document] = {}
        #: The services of recent documents, by version, oldest first.
        self._versions: dict[str, Mapping[str, ProvidedService]] = {}
        self._attached_at = time.monotonic()
        #: Set when the gateway begins to shut down.
        self.is_closing = False

    async def follow(self) -> None:
        """Apply the router's list of services, until the connection to the router is closed."""
        while not self._router.is_closed:
            with contextlib.suppress(CallError):  # retry with the next router
                async for reply in self._router.watch(UPSTREAMS_QUERY):
                    if reply is not None:
                        self._update({name: Upstream.from_json(reply[name]) for name in reply})
            await asyncio.sleep(MIN_STATUS_INTERVAL_S)

    def _update(self, upstreams: dict[str, Upstream]) -> None:
        if upstreams != self.directory.upstreams:
            self.directory = self.directory.followed_by(upstreams, time.monotonic())
            self._documents.clear()
        self._is_loaded.set()

    def on_tick(self, now: float) -> None:
        if self._router.is_attached:
            self._attached_at = now
        self.directory.expire_headers(now)

    def target(self, head: Head) -> Target | None:
        if not (name := self.directory.service(head)):
            return None
        return Target(name, head.path.decode("latin-1"), own_host=True, is_adopted=True)

    def handler_for(self, incoming: IncomingRequest) -> RequestHandler:
        return self._proxy_handler(incoming) or self._own_handler(incoming)

    def _proxy_handler(self, incoming: IncomingRequest) -> ProxyRequest | None:
        if (target := self.target(incoming.head)) is None:
            return None
        function = self._cache.function_for(target)
        request = AdoptedRequest(incoming.head, target, time.time_ns(), function)
        trace = RequestTrace(self._tracer, request) if self._tracer is not None else None
        return ProxyRequest(incoming, request, self._leases, self._cache, trace, self._own_handler)

    def _own_handler(self, incoming: IncomingRequest, _code: str = "") -> RequestHandler:
        return RequestCycle(incoming, self._respond, self._proxy_handler)

    async def _respond(self, cycle: RequestCycle) -> None:
        if not self._is_loaded.is_set():
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._is_loaded.wait(), FIRST_LIST_TIMEOUT_S)
            if cycle.try_reroute():
                return
        head = cycle.head
        path = head.path.decode("latin-1")
        if not self._is_loaded.is_set():
            response = _UNAVAILABLE
        elif path == provider.HEALTH_PATH:
            response = self._health_response(head)
        elif path == provider.DOCUMENT_PATH:
            response = await self._document_response(head)
        else:
            response = _NO_SERVICE
        await cycle.respond(*response)

    def _health_response(self, head: Head) -> Response:
        if self.is_closing or time.monotonic() > self._attached_at + ROUTERLESS_TIMEOUT_S:
            return _UNAVAILABLE
        if version := provider.loaded_version(head):
            # While services come and go, Traefik's document is never the current one.
            current = self._document(Selection.read(head)).services
            loaded = self._versions.get(version, {})
            if unchanged := [name for name in loaded if loaded[name] == current.get(name)]:
                self._report(head, unchanged, is_loaded=True)
            else:
                self._router.report(Provided(proxy=head.client))
            usable = [name for name in loaded if self.directory.accepts(loaded[name].header_value)]
            if len(usable) < len(loaded):
                self._report(head, usable, is_loaded=False)
        return text_response(200, "ok")

    async def _document_response(self, head: Head) -> Response:
        authorization = dict(head.headers).get(b"authorization", b"").decode("latin-1")
        if not (credential := credential_of(authorization)):
            return _NO_TOKEN
        try:
            async with asyncio.timeout(ROUTER_QUERY_TIMEOUT_S):
                reply = await self._router.query(
                    "function", function=TRAEFIK, credential=credential
                )
        except (CallError, TimeoutError):
            return _UNAVAILABLE
        if "function" not in reply:
            return _NO_TOKEN if reply["code"] == Unauthorized.code else _UNAVAILABLE
        if parameter := provider.unknown_parameter(head):
            return text_response(400, f"Unknown parameter {parameter}. Write label=KEY=VALUE.")
        document = self._document(Selection.read(head))
        self._report(head, document.services, is_loaded=False)
        return text_response(200, document.body.decode(), content_type=JSON)

    def _document(self, selection: Selection) -> Document:
        if (document := self._documents.get(selection)) is None:
            if len(self._documents) >= MAX_CACHED_DOCUMENTS:
                self._documents.clear()
            document = provider.document_for(selection, self.directory, self._signer)
            self._documents[selection] = document
            self._versions.pop(document.version, None)
            self._versions[document.version] = document.services
            if len(self._versions) > MAX_KNOWN_VERSIONS:
                del self._versions[next(iter(self._versions))]
        return document

    def _report(self, head: Head, services: Iterable[str], *, is_loaded: bool) -> None:
        body = "\n".join(services).encode()
        self._router.report(Provided(proxy=head.client, loaded=is_loaded, body=body))
