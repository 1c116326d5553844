"""The tokens that stand for keys over HTTP. Pure.

Avoids `hashlib`, because loading OpenSSL adds 6 ms to the start of each replica.
"""

from __future__ import annotations

from _blake2 import blake2b
from binascii import b2a_base64

try:
    from _sha2 import sha256  # type: ignore[import-not-found]
except ImportError:  # before Python 3.12
    from _sha256 import sha256  # type: ignore[import-not-found]


#: Begins each token, so that a gateway can tell tokens of Funker from those of web apps.
TOKEN_PREFIX = "funker_"  # noqa: S105 - no secret
#: Begins what a code for an app stands for. The SHA-256 of a token follows.
FOR_APP = "app:"


def http_token(secret: str) -> str:
    """Return the token for a secret key. The token doesn't reveal the key."""
    digest = blake2b(secret.encode(), digest_size=24, person=b"funker http").digest()
    return f"{TOKEN_PREFIX}{b2a_base64(digest, newline=False).translate(_FOR_URLS).decode()}"


def credential(token: str) -> str:
    """Return the SHA-256 of a token in hexadecimal digits. Routers know only this."""
    return str(sha256(token.encode()).hexdigest())


_FOR_URLS = bytes.maketrans(b"+/", b"-_")
