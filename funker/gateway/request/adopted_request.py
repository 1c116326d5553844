"""A request on the proxy port, for an adopted service. Pure.

The service sees it as it would without Funker: the proxy's `X-Forwarded-*` headers, `Authorization`
and cookies pass unchanged, and no header means anything to the gateway. Whoever can send such a
request shares a network with the service, and could send it there directly.
"""

from __future__ import annotations

from funker.adoption.traefik.provider import SERVICE_HEADER
from funker.gateway.http.parser import Head
from funker.gateway.http.types import Header
from funker.gateway.request.function_cache import CachedFunction
from funker.gateway.request.function_request import Request
from funker.gateway.request.headers import hop_by_hop
from funker.gateway.request.routes import Target
from funker.protocol.http_tokens import PROXY_PORT_CREDENTIAL

#: Names the service in the requests that Traefik sends by the gateway's own routes.
SERVICE_HEADER_NAME = SERVICE_HEADER.lower().encode()
_TRACEPARENT = b"traceparent"
_CONSUMED_HEADERS = frozenset((SERVICE_HEADER_NAME, _TRACEPARENT))


class AdoptedRequest(Request):
    def __init__(self, head: Head, target: Target, started: int, function: CachedFunction) -> None:
        self.target = target
        self.function = function
        self.started = started
        self.method = head.method
        self.path = head.path
        self.query = head.query
        self.client_headers = dict(head.headers)
        self.function_path = "*" if head.target == b"*" else target.path
        self.is_probe = self._is_probe(is_public=True)
        dropped = hop_by_hop(head.headers) | _CONSUMED_HEADERS
        self.headers = [header for header in head.headers if header[0] not in dropped]
        self.token = ""
        self.credential = PROXY_PORT_CREDENTIAL
        self.has_session = False
        self.traceparent = self._header(_TRACEPARENT)
        self.parent = ""
        self.request_id = ""

    def function_headers(self) -> list[Header]:
        if self.traceparent:
            return [*self.headers, (_TRACEPARENT, self.traceparent.encode("latin-1"))]
        return self.headers

    def client_timeout(self) -> float | None:
        return None
