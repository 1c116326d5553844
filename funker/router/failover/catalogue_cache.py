"""The reconciler's last catalogue, kept for the next router, which then knows names and keys at
once.

The file lies beside the notes of `handout_ring`, in memory that outlives the router.
"""

from __future__ import annotations

from pathlib import Path

_NAME = "catalogue"


def keep(directory: Path, body: bytes) -> None:
    new = directory / f"{_NAME}.new"
    new.write_bytes(body)
    new.replace(directory / _NAME)


def kept(directory: Path) -> bytes | None:
    """Return the catalogue kept by an earlier router; None if there is none."""
    try:
        return (directory / _NAME).read_bytes()
    except OSError:
        return None
