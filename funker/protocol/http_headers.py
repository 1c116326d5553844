"""HTTP headers that concern a connection, which every proxy on a request's path must heed. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def connection_options(headers: Iterable[Sequence[str]]) -> set[str]:
    """Return the lowercase names that any `Connection` line marks as hop-by-hop."""
    lines = [value for name, value in headers if name.lower() == "connection"]
    return {option.strip().lower() for line in lines for option in line.split(",")}


def is_connection_login(authorization: str) -> bool:
    """Return whether an `Authorization` header signs in its connection instead of its request."""
    return authorization.lstrip().lower().startswith(("ntlm", "negotiate", "nego2", "kerberos"))
