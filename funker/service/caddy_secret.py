"""The shared secret that authenticates requests from the gateway's own Caddy.

The key file is a Caddyfile directive that sets a header to the secret. Caddy imports the file, and
the gateway reads its last word.
"""

from __future__ import annotations

import secrets
from pathlib import Path

from funker.protocol.errors import FunkerError

#: The HTTP request header in which Caddy sends the secret.
HEADER = "funker-proxy"


def make_caddy_key() -> str:
    """Return the contents of a new key file."""
    return f"header_up {HEADER} {secrets.token_hex(32)}\n"


def caddy_secret(path: str) -> bytes:
    """Return the secret in a key file, or b"" if `path` is empty.

    Raises `FunkerError` if the file is unreadable or malformed.
    """
    if not path:
        return b""
    try:
        words = Path(path).read_bytes().split()
    except OSError as error:
        raise FunkerError(f"Caddy's key can't be read: {error}") from None
    if len(words) != 3:
        raise FunkerError(
            f"{path} isn't a Caddy key file", hint="`funker keys init` creates the key."
        )
    return words[2]
