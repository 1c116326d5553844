"""Builds the document that a Traefik fetches with its HTTP provider. Pure.

The document has a health check of the gateway, whose URL names the document. So each health check
tells any gateway which routes that Traefik has loaded.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import NamedTuple
from urllib.parse import parse_qsl, urlencode

from funker.gateway.adopted.directory import Directory, Signer
from funker.gateway.http.parser import Head
from funker.spec.adoption.traefik.instances import has_label
from funker.spec.adoption.traefik.provider import ProvidedService, build_document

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


def document_for(selection: Selection, directory: Directory, signer: Signer) -> Document:
    services = [
        ProvidedService(name, upstream.port, upstream.routes, signer.header_value(name, upstream))
        for name in sorted(directory.services_for(selection.proxy))
        if (upstream := directory.upstreams[name]).routes
        and all(has_label(upstream.selectors, label) for label in selection.labels)
    ]
    version = signer.signature(json.dumps([selection.authority, services], sort_keys=True).encode())
    parameters = [(_VERSION_PARAMETER, version)]
    parameters += [(_LABEL_PARAMETER, label) for label in selection.labels]
    document = build_document(
        services,
        gateway_url=f"http://{selection.authority}",
        check_path=f"{HEALTH_PATH}?{urlencode(parameters)}",
    )
    by_name = {service.name: service for service in services}
    return Document(by_name, version, json.dumps(document).encode())


def _parameters(head: Head) -> list[tuple[str, str]]:
    return parse_qsl(head.query.decode("latin-1"), keep_blank_values=True)
