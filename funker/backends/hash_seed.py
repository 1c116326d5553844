"""A function's hash seed, which gives a set the same order in each replay of a workflow. Pure.

The seed is random, so that callers can't choose keys whose hashes collide. All versions of a
function have the same one, and so does its canary.
"""

from __future__ import annotations

import hmac
import secrets

from funker.names.canaries import function_of_canary
from funker.spec.reserved_variables import HASH_SEED_VARIABLE

#: Python accepts seeds below this, and 0 turns the randomization off.
_LIMIT = 2**32


def new() -> str:
    return str(1 + secrets.randbelow(_LIMIT - 1))


def derived(secret: str, name: str) -> str:
    """Return the seed of a function in an installation with this secret."""
    digest = hmac.digest(secret.encode(), (function_of_canary(name) or name).encode(), "sha256")
    return str(1 + int.from_bytes(digest) % (_LIMIT - 1))


def variables(seed: str) -> dict[str, str]:
    """Return the variables of a replica. A function's own `PYTHONHASHSEED` takes precedence."""
    return {HASH_SEED_VARIABLE: seed, "PYTHONHASHSEED": seed}
