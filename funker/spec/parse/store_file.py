"""Reads the file that has a job store's location, such as the one in FUNKER_STORE_FILE."""

from __future__ import annotations

from pathlib import Path

from funker.spec.parse.text_files import TextError, read_text


def read_store_location(file: Path) -> str:
    """Raises `TextError`, which never quotes the content, because that may have a password."""
    # For an empty location, SQLite opens a database in memory, which would lose every job.
    if not (location := read_text(file).strip()):
        raise TextError(
            f"{file} is empty, but has to name the job store",
            hint="Write a path, or postgresql://USER:PASSWORD@HOST/DATABASE, into it.",
        )
    return location
