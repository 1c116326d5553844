"""The session cookie of a user who has signed in to a private web app. Pure.

The cookie contains the SHA-256 of a token, by which the router identifies the key. The router thus
still authorizes each request, and a stolen cookie doesn't reveal the token. The gateway signs the
cookie for one host name, because the hash isn't secret. Functions never receive the cookie.
"""

from __future__ import annotations

import hmac
import os
from collections.abc import Mapping, Sequence

from funker.gateway.http.types import Header
from funker.gateway.request.routes import host_of

#: Browsers accept the `__Host-` prefix only over HTTPS or on localhost, and bind it to one host.
COOKIE = b"__Host-funker="
#: Lifetime of a session, unless its key expires earlier.
SESSION_TTL_S = 30 * 86_400
#: The cookie's attributes. The lifetime in seconds is appended.
_ATTRIBUTES = b"; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age="
CLEAR_COOKIE: Header = (b"set-cookie", COOKIE + _ATTRIBUTES + b"0")


class Sessions:
    """Issues and verifies session cookies. Times are Unix time in seconds."""

    def __init__(self, secret: bytes = b"") -> None:
        """All gateways need the same `secret`."""
        self._secret = hmac.digest(secret or os.urandom(32), b"funker sessions", "sha256")

    def cookie(self, credential: str, host: str, now: float) -> Header:
        value = b"%b.%d" % (credential.encode(), int(now) + SESSION_TTL_S)
        signed = value + b"." + self._signature(value, host)
        return b"set-cookie", b"%b%b%b%d" % (COOKIE, signed, _ATTRIBUTES, SESSION_TTL_S)

    def extract(self, headers: Sequence[Header], now: float) -> tuple[Sequence[Header], str]:
        """Return the headers without the session cookie, and its credential ("" unless valid)."""
        if not any([name == b"cookie" and COOKIE in value for name, value in headers]):  # noqa: C419
            return headers, ""
        pairs = [
            pair.strip()
            for name, value in headers
            if name == b"cookie"
            for pair in value.split(b";")
        ]
        session_cookies = [pair.removeprefix(COOKIE) for pair in pairs if pair.startswith(COOKIE)]
        remaining = [header for header in headers if header[0] != b"cookie"]
        if other_cookies := [pair for pair in pairs if not pair.startswith(COOKIE)]:
            remaining.append((b"cookie", b"; ".join(other_cookies)))
        value, _, signature = b"".join(session_cookies[:1]).rpartition(b".")
        is_signed = hmac.compare_digest(signature, self._signature(value, host_of(headers)))
        if not (is_signed and _is_from_app(dict(headers))):
            return remaining, ""
        credential, _, expires_at = value.decode().partition(".")
        return remaining, credential if now < int(expires_at) else ""

    def _signature(self, value: bytes, host: str) -> bytes:
        return hmac.digest(self._secret, host.encode() + b"\n" + value, "sha256").hex().encode()


def _is_from_app(header_map: Mapping[bytes, bytes]) -> bool:
    """Whether a request is same-origin or a top-level navigation. This is the CSRF protection.

    `SameSite` isn't enough: browsers also send the cookie from other apps under the same domain.
    """
    site = header_map.get(b"sec-fetch-site", b"")
    origin = header_map.get(b"origin")
    if site in (b"same-origin", b"none"):
        return True
    if origin is not None:  # a form, a script, or a WebSocket, which has no `Sec-Fetch-Site`
        return origin.partition(b"://")[2] == header_map.get(b"host")
    return not site or header_map.get(b"sec-fetch-dest") == b"document"
