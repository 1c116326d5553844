"""Keeps cookies and redirects with a function that has only a part of a host name's paths. Pure.

Most apps believe that they are at `/`: they set cookies for all paths, and redirect to `/login`.
"""

from __future__ import annotations

import re

from funker.gateway.http.types import Header
from funker.gateway.request.function_request import Request
from funker.protocol.key_permissions import ASYNC

#: Browsers ignore longer attributes of a cookie (RFC 6265bis, 5.6).
_LONGEST = 1024
#: A URL's scheme and host, the host, the path, and the rest.
_url = re.compile(rb"(https?://([^/?#]*)|)(/(?!/)[^?#]*)(.*)", re.IGNORECASE).fullmatch


def kept_below_prefix(headers: list[Header], request: Request) -> list[Header]:
    """Return the headers of a function's answer for its client. Names are in lower case."""
    if len(request.path) == len(request.target.path):
        return headers
    if request.known.is_app:
        headers = [
            (name, redirected(value, request)) if name == b"location" else (name, value)
            for name, value in headers
        ]
    return with_own_cookies(headers, request)


def redirected(location: bytes, request: Request) -> bytes:
    """Return a `Location` that leads back to the app, unless it leads to a function already."""
    url = _url(location)
    prefix = request.prefix
    seen = request.target.path.encode("latin-1")
    if url is None or url[2] not in (None, dict(request.headers).get(b"x-forwarded-host")):
        return location
    outer = prefix[: len(prefix) - len(request.path) + len(seen)]  # of a proxy in front
    taken = tuple(b"%b%b/" % (outer, each.encode()) for each in request.target.neighbours)
    # Servers add a slash to the name of a directory, which is never a neighbour's.
    if (url[3] + b"/").startswith(taken) and url[3] != seen + b"/":
        return location
    return url[1] + prefix + url[3] + url[4]


def with_own_cookies(headers: list[Header], request: Request) -> list[Header]:
    """Return the headers of an answer with cookies that only this function gets.

    A function at a host name or path of its own chooses for itself.
    """
    if request.target.own_host or all(name != b"set-cookie" for name, _ in headers):
        return headers
    if request.target.function == ASYNC:  # a job's result, whose URL is no function's
        return [pair for pair in headers if pair[0] != b"set-cookie"]
    prefix = request.prefix
    path = request.target.path.encode("latin-1")
    return [
        (name, narrowed(value, prefix, path) if name == b"set-cookie" else value)
        for name, value in headers
    ]


def narrowed(set_cookie: bytes, prefix: bytes, path: bytes) -> bytes:
    """Return a `Set-Cookie` for URLs below `prefix` alone.

    `prefix` is the part of the URL's path that the function doesn't see, and `path` the rest. The
    function may have chosen a path with or without the prefix.
    """
    pair, *attributes = set_cookie.split(b";")
    kept = [pair]
    chosen = b""
    for attribute in attributes:
        name, _, value = attribute.partition(b"=")
        if (known := name.strip().lower()) == b"path":
            chosen = value.strip(b' \t"')  # of several, the last counts
        elif known != b"domain":
            kept.append(attribute)
    if not chosen.startswith(b"/"):  # browsers then take the directory of the request
        chosen = path.rpartition(b"/")[0]
    if chosen != prefix and not chosen.startswith(prefix + b"/"):
        chosen = prefix + (b"" if chosen == b"/" else chosen)
    if len(chosen) > _LONGEST:
        chosen = prefix
    return b"%b; Path=%b" % (b";".join(kept), chosen)
