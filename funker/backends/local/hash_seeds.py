"""Derives functions' hash seeds from a secret in the state directory. See `backends.hash_seed`."""

from __future__ import annotations

import secrets

from funker.backends import hash_seed
from funker.backends.local.state import StateDirectory


def variables(state: StateDirectory, name: str) -> dict[str, str]:
    """Return the variables that give a replica its function's seed. Raises `StateUnusable`."""
    path = state.root / "hash-secret"
    if not path.exists():
        state.write(path, secrets.token_hex(16))
    with state.translate_errors():
        return hash_seed.variables(hash_seed.derived(path.read_text(), name))
