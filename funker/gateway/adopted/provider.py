"""Builds the document that a Traefik fetches with its HTTP provider. Pure.

The document has a health check of the gateway, whose URL names the document. So each health check
tells any gateway which routes that Traefik has loaded.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import NamedTuple
from urllib.parse import parse_qsl, urlencode

from funker.adoption.traefik.instances import has_label
from funker.adoption.traefik.provider import ApiAccess, ProvidedService, build_document
from funker.adoption.traefik.running_config import RunningConfig
from funker.gateway.adopted.clearance import Copy, judge_all, judge_loaded
from funker.gateway.adopted.directory import Directory, Signer
from funker.gateway.http.parser import Head
from funker.protocol.upstreams import CLEARED, IGNORED, Original, Verdict

DOCUMENT_PATH = "/traefik"
HEALTH_PATH = "/healthz"
_LABEL_PARAMETER = "label"
_VERSION_PARAMETER = "routes"


class Selection(NamedTuple):
    """Which routes a Traefik gets."""

    #: The IP address of that Traefik.
    proxy: str
    #: The host and port at which it reaches the gateway.
    authority: str
    #: `KEY=VALUE` for each label that a service must have.
    labels: tuple[str, ...]

    @classmethod
    def read(cls, head: Head) -> Selection:
        authority = dict(head.headers).get(b"host", b"").decode("latin-1")
        labels = (value for name, value in _parameters(head) if name == _LABEL_PARAMETER)
        return cls(head.client, authority, tuple(labels))


class Document(NamedTuple):
    #: By name.
    services: Mapping[str, ProvidedService]
    version: str
    body: bytes
    #: On each service that this Traefik could route to, whether or not it gets a copy.
    verdicts: Mapping[str, Verdict]


def unknown_parameter(head: Head) -> str:
    """Return a parameter that the document's URL can't have, or "". It may be a mistyped filter."""
    unknown = (
        f"{name}={value}"
        for name, value in _parameters(head)
        if name != _LABEL_PARAMETER or "=" not in value
    )
    return next(unknown, "")


def loaded_version(head: Head) -> str:
    """Return the version of the document that a health check came with, or ""."""
    return dict(_parameters(head)).get(_VERSION_PARAMETER, "")


def document_for(
    selection: Selection, directory: Directory, signer: Signer, config: RunningConfig | None = None
) -> Document:
    """`config` is that Traefik's running configuration, if it can be read."""
    traefik = directory.traefik_at(selection.proxy)
    labels = (*selection.labels, *traefik.required_labels)
    ignored = {
        name
        for name, upstream in directory.upstreams.items()
        if not all(has_label(upstream.selectors, label) for label in labels)
    }
    upstreams = {
        name: upstream
        for name in sorted(directory.services_for(selection.proxy) - ignored)
        if (upstream := directory.upstreams[name]).routes
    }
    clearances = judge_all(upstreams, traefik, config, ignored=ignored)
    label_provider = (config or traefik).label_provider
    services = []
    for name, upstream in upstreams.items():
        if (copy := clearances[name].copy) is not Copy.NONE:
            is_tied = copy is Copy.TIED
            header_value = signer.header_value(name, upstream, is_tied=is_tied)
            balancer = Original.from_json(upstream.original).balancer
            tied_to = f"{balancer}@{label_provider}" if is_tied else ""
            services.append(
                ProvidedService(
                    name,
                    upstream.port,
                    upstream.routes,
                    header_value,
                    tied_to,
                    upstream.needs_gateway,
                )
            )
    version = signer.signature(json.dumps([selection.authority, services], sort_keys=True).encode())
    parameters = [(_VERSION_PARAMETER, version)]
    parameters += [(_LABEL_PARAMETER, label) for label in selection.labels]
    document = build_document(
        services,
        gateway_url=f"http://{selection.authority}",
        check_path=f"{HEALTH_PATH}?{urlencode(parameters)}",
        api_access=_api_access(selection.proxy, directory, signer),
    )
    by_name = {service.name: service for service in services}
    verdicts = {name: clearance.verdict for name, clearance in clearances.items()}
    for name, service in by_name.items():
        if verdicts[name].kind == CLEARED:
            verdicts[name] = judge_loaded(service, traefik, config)
    verdicts |= dict.fromkeys(ignored, Verdict(IGNORED))
    return Document(by_name, version, json.dumps(document).encode(), verdicts)


def _api_access(proxy: str, directory: Directory, signer: Signer) -> ApiAccess | None:
    traefik = directory.traefik_at(proxy)
    subnet = directory.subnet_of(proxy)
    if not (traefik.api_port and subnet) or traefik.is_api_port_published:
        return None
    return ApiAccess(signer.api_host(proxy), subnet, traefik.api_base_path)


def _parameters(head: Head) -> list[tuple[str, str]]:
    return parse_qsl(head.query.decode("latin-1"), keep_blank_values=True)
