"""Which headers of a request a function gets, and which of an answer the client gets. Pure.

Headers pass unchanged, except those that belong to one connection, tokens of Funker, and what
clients say about themselves (`client_address`).
"""

from __future__ import annotations

import base64
import functools
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from funker.gateway.http.types import Header
from funker.gateway.request.forwarded import IS_OURS, ClientAddresses
from funker.protocol.http_tokens import TOKEN_PREFIX, credential

#: Headers between two neighbours only, in both directions.
HOP_BY_HOP = frozenset(
    b"connection keep-alive proxy-authenticate proxy-authorization proxy-connection te trailer"
    b" transfer-encoding upgrade".split()
)
#: The id of the call whose function sends the request. For the gateway alone.
PARENT = b"x-parent-call-id"
#: Headers that the gateway writes anew for each request.
RENEWED = frozenset((b"traceparent", b"x-call-id", b"x-start-time", PARENT))
#: Headers that a client's `Connection` can't have removed: without its length, a body would be the
#: server's next request.
_KEPT = frozenset((b"content-length", b"host"))

#: Most requests have the same headers.
_is_ours = functools.lru_cache(1024)(IS_OURS)


class PassedHeaders(NamedTuple):
    #: Without `authorization`, if the header has a token for the gateway.
    headers: list[Header]
    #: The SHA-256 of that token. Empty: the client sent none.
    credential: str


def passed_headers(
    headers: Sequence[Header],
    sent: Mapping[bytes, bytes],
    clients: ClientAddresses,
    *,
    peer: str,
    prefix: bytes = b"",
    is_public: bool = False,
) -> PassedHeaders:
    """Return what a function gets, except the headers in `RENEWED`. `sent` has the last value of
    each header, `peer` is the address of the connection, `prefix` the beginning
    of the URL's path that the function doesn't see. Names are in lower case."""
    dropped = _not_passed(sent.get(b"connection", b""))
    whose = ""
    if authorization := sent.get(b"authorization"):
        whose = _credential(authorization.decode("latin-1"), is_public=is_public)
        if whose or not is_public:
            dropped |= {b"authorization"}
    passed = [pair for pair in headers if not (pair[0] in dropped or _is_ours(pair[0]))]
    passed += clients.forwarded(peer, headers, prefix=prefix)
    return PassedHeaders(passed, whose)


@functools.lru_cache(256)
def hop_by_hop(connection: bytes) -> frozenset[bytes]:
    """Return the names of the headers that belong to one connection, from its `Connection`."""
    return HOP_BY_HOP | ({each.strip() for each in connection.lower().split(b",")} - _KEPT)


@functools.lru_cache(256)
def _not_passed(connection: bytes) -> frozenset[bytes]:
    return hop_by_hop(connection) | RENEWED


def _credential(authorization: str, *, is_public: bool) -> str:
    is_ours = not is_public or _token(authorization).startswith(TOKEN_PREFIX)
    return credential_of(authorization) if is_ours else ""


def credential_of(authorization: str) -> str:
    """Return the SHA-256 of the token in an Authorization header, or ""."""
    token = _token(authorization)
    return credential(token) if token else ""


def _token(authorization: str) -> str:
    """Return the token in an Authorization header, or "".

    Clients that can't send a bearer token send the token as the password of any user.
    """
    scheme, _, token = authorization.strip().partition(" ")
    token = token.strip()
    if scheme.lower() == "basic":
        try:
            return base64.b64decode(token, validate=True).decode().partition(":")[2]
        except ValueError:
            return ""
    return token if scheme.lower() == "bearer" else ""
