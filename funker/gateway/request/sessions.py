"""The cookie of a person who has signed in to an app that isn't public. Pure.

The cookie has the SHA-256 by which the router knows a key's token. So the router still decides, and
nobody can make a token of a stolen cookie. The gateway signs the cookie for one host name, because
others may know the SHA-256, too. Functions never get the cookie.
"""

from __future__ import annotations

import hmac
import os
from collections.abc import Mapping, Sequence

from funker.gateway.http.types import Header
from funker.gateway.request.routes import host_of

#: Browsers accept this prefix only over HTTPS or on their own machine, and only for one host name.
COOKIE = b"__Host-funker="
#: Seconds for which a browser stays signed in, if the key is valid for as long.
LASTS_S = 30 * 86_400
_ATTRIBUTES = b"; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age="
SIGNED_OUT: Header = (b"set-cookie", COOKIE + _ATTRIBUTES + b"0")


class Sessions:
    """Times are seconds since 1970."""

    def __init__(self, secret: bytes = b"") -> None:
        """All gateways need the same `secret`."""
        self._secret = hmac.digest(secret or os.urandom(32), b"funker sessions", "sha256")

    def cookie(self, credential: str, host: str, now: float) -> Header:
        value = b"%b.%d" % (credential.encode(), int(now) + LASTS_S)
        signed = value + b"." + self._signature(value, host)
        return b"set-cookie", b"%b%b%b%d" % (COOKIE, signed, _ATTRIBUTES, LASTS_S)

    def taken_out(self, headers: Sequence[Header], now: float) -> tuple[Sequence[Header], str]:
        """Return a request's headers without the cookie, and the credential of a valid session."""
        if not any([name == b"cookie" and COOKIE in value for name, value in headers]):  # noqa: C419
            return headers, ""
        pairs = [
            each.strip() for n, value in headers if n == b"cookie" for each in value.split(b";")
        ]
        ours = [each.removeprefix(COOKIE) for each in pairs if each.startswith(COOKIE)]
        kept = [pair for pair in headers if pair[0] != b"cookie"]
        if others := [each for each in pairs if not each.startswith(COOKIE)]:
            kept.append((b"cookie", b"; ".join(others)))
        value, _, signature = b"".join(ours[:1]).rpartition(b".")
        is_signed = hmac.compare_digest(signature, self._signature(value, host_of(headers)))
        if not (is_signed and _is_from_app(dict(headers))):
            return kept, ""
        credential, _, until = value.decode().partition(".")
        return kept, credential if now < int(until) else ""

    def _signature(self, value: bytes, host: str) -> bytes:
        return hmac.digest(self._secret, host.encode() + b"\n" + value, "sha256").hex().encode()


def _is_from_app(sent: Mapping[bytes, bytes]) -> bool:
    """Whether a request comes from the app's own pages, or opens one of them in a window.

    Browsers also add the cookie to requests from other apps below the same domain.
    """
    site = sent.get(b"sec-fetch-site", b"")
    origin = sent.get(b"origin")
    if site in (b"same-origin", b"none"):
        return True
    if origin is not None:  # a form, a script, or a WebSocket, which has no `Sec-Fetch-Site`
        return origin.partition(b"://")[2] == sent.get(b"host")
    return not site or sent.get(b"sec-fetch-dest") == b"document"
