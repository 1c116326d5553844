"""Tells a job store's location from a mistaken one, and reads it from FUNKER_STORE_FILE."""

from __future__ import annotations

import re
from pathlib import Path

from funker.spec.parse.text_files import TextError, read_text

#: Never quotes the location, because that may have a password.
NOT_A_STORE = "expected a file's path or a supported URL"
STORE_FORMS_HINT = (
    "Write postgresql://USER:PASSWORD@HOST:PORT/DATABASE, with nothing before or after it, or a "
    "path that starts with / or ./"
)
_STORE_SCHEMES = ("postgresql://", "postgres://", "sqlite://")
_CONNECTION_STRING = re.compile(
    r"""
    (?:^|[\s;?&"'])  # libpq's and .NET's keywords
    (?:host(?:addr)?|server|port|dbname|database|user(?:name)?|password|service|sslmode)\s*=
    | ^\W*(?:jdbc|pg|pgsql|psql|postg\w*)(?::|//)  # a URL without `://`
    | ^[^/]*/{0,2}[^/]*:.*@  # a login
    | ^[^/]*:\d+/  # a host and port
    """,
    re.IGNORECASE | re.VERBOSE,
)


def is_mistaken_store(location: str) -> bool:
    """Whether a location is meant for a database server, but isn't a URL that Funker supports."""
    if "://" in location:
        return not location.startswith(_STORE_SCHEMES)
    is_explicit_path = location.startswith(("/", "./", "../")) and not location.startswith("//")
    return not is_explicit_path and bool(_CONNECTION_STRING.search(location))


def read_store_location(file: Path) -> str:
    """Raises `TextError`, which never quotes the content, because that may have a password."""
    # For an empty location, SQLite opens a database in memory, which would lose every job.
    if not (location := read_text(file).strip()):
        raise TextError(
            f"{file} is empty, but has to name the job store",
            hint="Write a path, or postgresql://USER:PASSWORD@HOST/DATABASE, into it.",
        )
    return location
