"""The token by which a swarm's router tells the command line from stack files' functions.

Both connect with the shared key. But the command line's relay runs in an anchor, which only users
of the engine can enter, and only anchors and routers have the token.
"""

from __future__ import annotations

from collections.abc import Mapping

from funker.protocol.errors import Unauthorized


def operator_token(environ: Mapping[str, str]) -> str:
    """Return the token in FUNKER_ANCHOR_KEY_FILE, or "" if it is unset. Raises `Unauthorized`."""
    if not (path := environ.get("FUNKER_ANCHOR_KEY_FILE")):
        return ""
    hint = "`funker keys init` creates the secret funker-anchor-key."
    try:
        with open(path, encoding="ascii") as file:
            token = file.read().strip()
    except (OSError, UnicodeDecodeError) as error:
        raise Unauthorized(f"{path} can't be read: {error}", hint=hint) from None
    if not token:
        raise Unauthorized(f"{path} is empty", hint=hint)
    return token
