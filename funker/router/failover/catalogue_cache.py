"""Caches the reconciler's last catalogue, so that the next router has names and keys at startup.

The file is stored next to the dispatch logs, in memory that outlives the router.
"""

from __future__ import annotations

from pathlib import Path

_FILE_NAME = "catalogue"


def save(directory: Path, body: bytes) -> None:
    temporary = directory / f"{_FILE_NAME}.new"
    temporary.write_bytes(body)
    temporary.replace(directory / _FILE_NAME)


def load(directory: Path) -> bytes | None:
    """Return the catalogue that a previous router cached, or None if there is none."""
    try:
        return (directory / _FILE_NAME).read_bytes()
    except OSError:
        return None
