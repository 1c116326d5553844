"""The form in which backends store the public key for backups. Pure."""

from __future__ import annotations

import json

from funker.backup.errors import BadKey

_FORMAT = 1


def required(public_key: str) -> str:
    """Return a backend's public key. Raises `BadKey` if it has none."""
    if not public_key:
        raise BadKey(
            "there is no key to encrypt backups with",
            hint="Create one, once: `funker backup --new-key backup.key`.",
        )
    return public_key


def encode(public_key: str) -> bytes:
    return json.dumps({"format": _FORMAT, "public_key": public_key}).encode()


def decode(stored: bytes) -> str:
    """Raises `BadKey`."""
    try:
        fields = json.loads(stored)
        if fields["format"] == _FORMAT:
            return str(fields["public_key"])
    except ValueError, KeyError, TypeError:
        pass
    raise BadKey(
        "the stored backup key is invalid, or from a later release",
        hint="Use that release, or replace the key: `funker backup --new-key FILE`.",
    )
