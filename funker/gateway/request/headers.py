"""Filters the headers that the gateway forwards between clients and functions. Pure.

Headers pass unchanged, except for hop-by-hop headers, Funker tokens, and the forwarding headers
that a client could spoof (see `forwarded`).
"""

from __future__ import annotations

import base64
import functools
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from funker.gateway.http.types import Header
from funker.gateway.request.forwarded import Forwarding, is_forwarding_header
from funker.protocol.http_tokens import TOKEN_PREFIX, credential

#: Hop-by-hop headers (RFC 9110, 7.6.1). Stripped in both directions.
_HOP_BY_HOP = frozenset(
    b"connection keep-alive proxy-authenticate proxy-authorization proxy-connection te trailer"
    b" transfer-encoding upgrade".split()
)
#: Carries the id of the call that sends the request. Never forwarded to the function.
PARENT_HEADER = b"x-parent-call-id"
#: Carries a Funker token if the function needs `Authorization` for itself. Never forwarded.
TOKEN_HEADER = b"funker-authorization"
#: Names the key of a web app's client, or the user of a login proxy.
USER_HEADER = b"x-forwarded-user"
#: Headers that the gateway removes from each request, and consumes or sets itself.
REGENERATED_HEADERS = frozenset(
    (b"traceparent", b"x-call-id", b"x-start-time", PARENT_HEADER, TOKEN_HEADER)
)
#: Headers that `Connection` can't mark as hop-by-hop. Without its length, the upstream would parse
#: a body as the next request (request smuggling).
_NEVER_HOP_BY_HOP = frozenset((b"content-length", b"host"))

#: Cached, because most requests have the same header names.
_is_forwarding_header = functools.lru_cache(1024)(is_forwarding_header)


class FilteredHeaders(NamedTuple):
    #: Excludes `authorization` if it contains a Funker token.
    headers: list[Header]
    #: The SHA-256 of that token. Empty if the client sent none.
    credential: str


def filter_request_headers(
    headers: Sequence[Header],
    header_map: Mapping[bytes, bytes],
    forwarding: Forwarding,
    *,
    prefix: bytes = b"",
    is_public: bool = False,
) -> FilteredHeaders:
    """Return the headers to forward to a function, excluding `REGENERATED_HEADERS`.

    `header_map` has the last value of each header, and `prefix` is the path prefix that the gateway
    strips. Header names are lowercase.
    """
    connection = _connection_options(headers) if b"connection" in header_map else b""
    dropped = _stripped_headers(connection)
    token_hash = ""
    if value := header_map.get(TOKEN_HEADER, b"").decode("latin-1"):
        token_hash = _own_header_credential(value)
    if authorization := header_map.get(b"authorization"):
        is_for_app = is_public or bool(token_hash)
        authorization_hash = _credential(authorization.decode("latin-1"), is_public=is_for_app)
        if authorization_hash or not is_for_app:
            dropped |= {b"authorization"}
        token_hash = token_hash or authorization_hash
    forwarded = [
        header
        for header in headers
        if not (header[0] in dropped or _is_forwarding_header(header[0]))
    ]
    forwarded += forwarding.headers(prefix)
    return FilteredHeaders(forwarded, token_hash)


def hop_by_hop(headers: Sequence[Header]) -> frozenset[bytes]:
    """Return the names of a message's hop-by-hop headers, including those in `Connection`."""
    return _hop_by_hop(_connection_options(headers))


def _connection_options(headers: Sequence[Header]) -> bytes:
    """Return the combined value of all `Connection` lines (RFC 9110, 5.3)."""
    return b",".join([value for name, value in headers if name == b"connection"])


@functools.lru_cache(256)
def _hop_by_hop(connection: bytes) -> frozenset[bytes]:
    return _HOP_BY_HOP | (
        {name.strip() for name in connection.lower().split(b",")} - _NEVER_HOP_BY_HOP
    )


@functools.lru_cache(256)
def _stripped_headers(connection: bytes) -> frozenset[bytes]:
    return _hop_by_hop(connection) | REGENERATED_HEADERS


def _credential(authorization: str, *, is_public: bool) -> str:
    is_funker_token = not is_public or _token(authorization).startswith(TOKEN_PREFIX)
    return credential_of(authorization) if is_funker_token else ""


def endpoint_credential(header_map: Mapping[bytes, bytes]) -> str:
    """Return the SHA-256 of the token in a request for one of the gateway's endpoints, or ""."""
    if value := header_map.get(TOKEN_HEADER):
        return _own_header_credential(value.decode("latin-1"))
    return credential_of(header_map.get(b"authorization", b"").decode("latin-1"))


def _own_header_credential(value: str) -> str:
    return credential_of(value) or credential(value)  # the scheme is optional


def credential_of(authorization: str) -> str:
    """Return the SHA-256 of the token in an Authorization header, or ""."""
    token = _token(authorization)
    return credential(token) if token else ""


def _token(authorization: str) -> str:
    """Return the token in an Authorization header, or "".

    Clients that can't send a bearer token use Basic authentication, with the token as the password.
    """
    scheme, _, token = authorization.strip().partition(" ")
    token = token.strip()
    if scheme.lower() == "basic":
        try:
            return base64.b64decode(token, validate=True).decode().partition(":")[2]
        except ValueError:
            return ""
    return token if scheme.lower() == "bearer" else ""
