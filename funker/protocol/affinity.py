"""Session affinity: ids by which a client's cookie refers to a replica. Pure."""

from __future__ import annotations

from hashlib import blake2b

#: Length of an id in hex digits.
AFFINITY_ID_LENGTH = 16


def affinity_id(replica: str) -> str:
    """Return the id of the replica with this name. The id doesn't reveal the name."""
    name = replica.encode(errors="replace")
    return blake2b(name, digest_size=AFFINITY_ID_LENGTH // 2).hexdigest()
