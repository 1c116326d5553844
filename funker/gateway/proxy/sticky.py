"""The cookie that ties a client to one replica of an app with `--sticky`. Pure.

Any client may name any replica, so the cookie needs no signature.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from funker.gateway.http.types import Header
from funker.gateway.request.function_request import Request
from funker.protocol.affinity import AFFINITY_ID_LENGTH

_find_cookies = re.compile(
    rb"(?:^|;)\s*(funker-replica-[^=;]*)=([0-9a-f]{%d})\s*(?=;|$)" % AFFINITY_ID_LENGTH
).findall
_is_public = re.compile(rb"\b(public|s-maxage)\b", re.IGNORECASE).search


def affinity_of(request: Request) -> str:
    """Return the affinity id in the request's cookie, or ""."""
    cookies = b";".join(value for name, value in request.headers if name == b"cookie")
    return str(dict(_find_cookies(cookies)).get(_cookie_name(request), b"").decode())


def is_shared(headers: Iterable[Header]) -> bool:
    """Whether a response is meant for shared caches, which would give everyone the same cookie."""
    return any(name == b"cache-control" and _is_public(value) for name, value in headers)


def cookie(request: Request, affinity: str) -> Header:
    """Return the header that sets the cookie until the browser is closed."""
    value = b"%b=%b; Path=/; HttpOnly; SameSite=Lax" % (_cookie_name(request), affinity.encode())
    return b"set-cookie", value + b"; Secure" if request.scheme == "https" else value


def _cookie_name(request: Request) -> bytes:
    """Return a name for this function, because several apps can share a host name."""
    return b"funker-replica-" + request.target.function.encode("latin-1")
