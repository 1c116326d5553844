"""Decides whether a value may lead to data outside of a temporary function. Pure.

It may, unless it is recognized as harmless.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from pathlib import PurePosixPath
from typing import NamedTuple

#: Matches the names of well-known variables that neither locate nor unlock a database.
_is_unrelated = re.compile(
    r"((DJANGO|FLASK|APP)_)?SECRET_KEY(_BASE)?|APP_KEY|(SESSION|COOKIE|JWT|(NEXT)?AUTH)_SECRET"
    r"|(\w+_)?(ALLOWED_HOSTS|ORIGINS?|TIME_?ZONE)|FLASK_APP|PORT|TZ|LANG|LC_\w+|(PYTHON)?PATH"
).fullmatch
#: Matches the names for which even a plain word may select a database, or a profile that has one.
_is_selector = re.compile(
    r"^PG|DB|DATA|SQL|POSTGRES|MONGO|REDIS|BROKER|QUEUE|BUCKET|TABLE|SCHEMA|STOR(E|AGE)|BACKEND"
    r"|UR[LI]|DSN|CONN|HOST|SERV(ER|ICE)|ADDR|ENDPOINT|CLUSTER|INSTANCE|PROJECT|PORT$"
    r"|KEY|TOKEN|SECRET|PASS|PWD|ENV|STAGE|PROFILE|SETTINGS|CONFIG|PROD"
).search
#: Matches words and numbers, which have none of the punctuation of an address or a path.
_is_plain = re.compile(r"(?!.*\b(?i:prod|staging|localhost))[\w ,!'-]*|v?\d+(\.\d+){1,2}").fullmatch
#: Matches a path, or the URL of an SQLite database.
_FILE = re.compile(r"(?P<scheme>sqlite[\w+]*:(///)?|file:(//)?)?(?P<path>[\w./-]+)(\?[\w=&]*)?")
_LISTEN_ADDRESSES = ("0.0.0.0", "::")  # noqa: S104 - nothing binds to them here
_DATABASE_SUFFIXES = (".db", ".sqlite", ".sqlite3")


class Value(NamedTuple):
    """Something that a function is given."""

    #: For messages, such as `the secret db-url`.
    origin: str
    #: The content, or else a text that identifies it.
    text: str
    #: The variable or file name under which the function gets it, if there is one.
    name: str = ""
    #: Whether even a plain word may be a password or a host, whatever its name.
    is_sensitive: bool = True


def opaque(origin: str, version: str = "") -> Value:
    """Return a value whose content isn't known."""
    return Value(origin, f"<{origin}>{version}")


def may_lead_outside(value: Value, own_volumes: Collection[str]) -> bool:
    """`own_volumes` are the targets of the volumes that only the temporary function has."""
    name = value.name.upper().replace("-", "_")
    if (
        not value.text
        or _is_unrelated(name)
        or (name.endswith("ENV") and value.text == "development")
    ):
        return False
    if "HOST" not in name and _is_own_file(value.text, own_volumes):
        return False
    return value.is_sensitive or bool(_is_selector(name)) or not _is_plain(value.text)


def _is_own_file(text: str, own_volumes: Collection[str]) -> bool:
    """Whether the text names a file on an own volume, or a database in the copy of the source."""
    match = _FILE.fullmatch(text)
    if match is None or ".." in (path := PurePosixPath(match["path"])).parts:
        return False
    # Libraries disagree on whether `sqlite:///a/b` is relative.
    if path.is_absolute() or ("///" in text and _is_nested(match["path"])):
        return any(("/" / path).is_relative_to(target) for target in own_volumes)
    return bool(match["scheme"]) or path.suffix in _DATABASE_SUFFIXES


def _is_nested(path: str) -> bool:
    return "/" in path and not path.startswith("./")


def values_in_command(command: str, origin: str) -> Iterator[Value]:
    """Yield a command's assignments, options' values, URLs and database files."""
    words = re.findall(r"""[^\s"',;&|\[\]]+""", command)
    for previous, word in zip(["", *words], words, strict=False):
        name, is_assignment, text = word.partition("=")
        if not is_assignment or "://" in name:
            option = "--host" if previous == "-h" else previous
            name = option if option.startswith("--") and not word.startswith("-") else ""
            text = word
        is_location = "://" in text or text.endswith(_DATABASE_SUFFIXES)
        # A variable that the shell expands is judged by its own value.
        is_given = not text.startswith("$") and text not in _LISTEN_ADDRESSES
        if is_given and (is_location or _is_selector(name.upper())):
            yield Value(origin, text, name)
