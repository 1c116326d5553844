"""The check that a backend has a public key for backups. Pure."""

from __future__ import annotations

from funker.backup.errors import BadKey


def required(public_key: str) -> str:
    """Return a backend's public key. Raises `BadKey` if it has none."""
    if not public_key:
        raise BadKey(
            "there is no key to encrypt backups with",
            hint="Create one, once: `funker backup --new-key backup.key`.",
        )
    return public_key
