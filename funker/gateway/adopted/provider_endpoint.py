"""Serves Traefik its document and its health check, and tells the router what they show.

Each document follows from a reading of Traefik's API just before. So all processes of all gateways
serve the same document, without sharing any state.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterable, Mapping

from funker.adoption.traefik.provider import ProvidedService
from funker.adoption.traefik.running_config import RunningConfig
from funker.client.transport.event_loop import LoopTransport
from funker.gateway.adopted import provider
from funker.gateway.adopted.directory import Directory, Signer
from funker.gateway.adopted.provider import Document, Selection
from funker.gateway.adopted.traefik_api import TraefikApi
from funker.gateway.http.parser import Head
from funker.gateway.http.response import JSON, Response, text_response
from funker.gateway.request.cache_refresh import ROUTER_QUERY_TIMEOUT_S
from funker.gateway.request.headers import credential_of
from funker.protocol.errors import CallError, Unauthorized
from funker.protocol.key_permissions import TRAEFIK
from funker.protocol.messages import Judged, Provided
from funker.protocol.upstreams import CLEARED, Verdict

#: The number of documents to cache, which is one for each Traefik.
MAX_CACHED_DOCUMENTS = 64
#: The number of recent documents whose health checks still count.
MAX_KNOWN_VERSIONS = 64
#: The age up to which a reading serves other purposes than a document. Traefik polls every 5 s.
MAX_READING_AGE_S = 5.0

NO_ROUTER = text_response(503, "No router responds.", [(b"retry-after", b"1")])
_NO_TOKEN = text_response(
    401,
    "Run `funker up --traefik SERVICE`, or send `Authorization: Bearer TOKEN`. "
    f"`funker keys create NAME --call {TRAEFIK}` makes one.",
    [(b"www-authenticate", b'Bearer realm="funker"')],
)


class ProviderEndpoint:
    def __init__(
        self,
        router: LoopTransport,
        signer: Signer,
        api: TraefikApi,
        directory: Callable[[], Directory],
    ) -> None:
        self._router = router
        self._signer = signer
        self._api = api
        self._directory = directory
        #: Each with what it was built from.
        self._documents: dict[Selection, tuple[Directory, RunningConfig | None, Document]] = {}
        #: The services of recent documents, by version, oldest first.
        self._versions: dict[str, Mapping[str, ProvidedService]] = {}

    async def document_response(self, head: Head) -> Response:
        if refusal := await self._refusal(head):
            return refusal
        if parameter := provider.unknown_parameter(head):
            return text_response(400, f"Unknown parameter {parameter}. Write label=KEY=VALUE.")
        document = await self._document(Selection.read(head), max_age_s=0.0)
        self._report_services(head, document.services, is_loaded=False)
        self._report_verdicts(head, document.verdicts, loaded=())
        return text_response(200, document.body.decode(), content_type=JSON)

    async def on_health_check(self, head: Head) -> None:
        """Report which routes the Traefik that has sent this health check has loaded."""
        # Anybody can send one, so it must not make the gateway connect to an unrelated peer.
        version = provider.loaded_version(head)
        if not (version and self._directory().services_for(head.client)):
            return
        # While services come and go, Traefik's document is never the current one.
        current = await self._document(Selection.read(head), max_age_s=MAX_READING_AGE_S)
        loaded = self._versions.get(version, {})
        if unchanged := [name for name in loaded if loaded[name] == current.services.get(name)]:
            self._report_services(head, unchanged, is_loaded=True)
            verdicts = {name: current.verdicts[name] for name in unchanged}
            self._report_verdicts(head, verdicts, loaded=unchanged)
        else:
            self._router.report(Provided(proxy=head.client))
        usable = [name for name in loaded if self._directory().accepts(loaded[name].header_value)]
        if len(usable) < len(loaded):
            self._report_services(head, usable, is_loaded=False)

    async def _refusal(self, head: Head) -> Response | None:
        if self._directory().traefik_at(head.client).is_trusted:
            return None
        authorization = dict(head.headers).get(b"authorization", b"").decode("latin-1")
        if not (credential := credential_of(authorization)):
            return _NO_TOKEN
        try:
            async with asyncio.timeout(ROUTER_QUERY_TIMEOUT_S):
                reply = await self._router.query(
                    "function", function=TRAEFIK, credential=credential
                )
        except CallError, TimeoutError:
            return NO_ROUTER
        if "function" in reply:
            return None
        return _NO_TOKEN if reply["code"] == Unauthorized.code else NO_ROUTER

    async def _document(self, selection: Selection, *, max_age_s: float) -> Document:
        traefik = self._directory().traefik_at(selection.proxy)
        config = await self._api.read(selection.proxy, traefik, max_age_s=max_age_s)
        directory = self._directory()
        cached = self._documents.get(selection)
        if cached is not None and cached[0] is directory and cached[1] is config:
            return cached[2]
        if len(self._documents) >= MAX_CACHED_DOCUMENTS:
            self._documents.clear()
        document = provider.document_for(selection, directory, self._signer, config)
        self._documents[selection] = directory, config, document
        self._versions.pop(document.version, None)
        self._versions[document.version] = document.services
        if len(self._versions) > MAX_KNOWN_VERSIONS:
            del self._versions[next(iter(self._versions))]
        return document

    def _report_services(self, head: Head, services: Iterable[str], *, is_loaded: bool) -> None:
        body = "\n".join(services).encode()
        self._router.report(Provided(proxy=head.client, loaded=is_loaded, body=body))

    def _report_verdicts(
        self, head: Head, verdicts: Mapping[str, Verdict], *, loaded: Iterable[str]
    ) -> None:
        """Report the verdicts. A service is cleared only once Traefik has `loaded` its copy."""
        confirmed = {*loaded}
        reported = {
            name: verdict._asdict()
            for name, verdict in verdicts.items()
            if verdict.kind != CLEARED or name in confirmed
        }
        if reported:
            self._router.report(Judged(proxy=head.client, body=json.dumps(reported).encode()))
