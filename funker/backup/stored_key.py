"""The form in which backends store the public key for backups. Pure."""

from __future__ import annotations

import json

from funker.backup.errors import BadKey

_FORMAT = 1


def encode(public_key: str) -> bytes:
    return json.dumps({"format": _FORMAT, "public_key": public_key}).encode()


def decode(stored: bytes) -> str:
    """Raises `BadKey`."""
    try:
        fields = json.loads(stored)
        if fields["format"] == _FORMAT:
            return str(fields["public_key"])
    except (ValueError, KeyError, TypeError):
        pass
    raise BadKey(
        "the stored backup key is invalid, or from a later release",
        hint="Use that release, or replace the key: `funker backup --new-key FILE`.",
    )
