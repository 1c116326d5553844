"""A function's routes (hosts and path prefix), public paths and CORS origins. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from funker.spec.parse.values import SpecError

#: Allows no origin. An empty list would let the function's own CORS headers through.
NO_ORIGIN = "https://none.invalid"
_is_origin = re.compile(
    r"\*|[a-z][-+.a-z0-9]*://([-.\w]+|\[[\da-f:]+\])(:\d{1,5})?", re.ASCII
).fullmatch
_is_host = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?").fullmatch
is_path_prefix = re.compile(r"(/[-\w.~%]+)+", re.ASCII).fullmatch
is_plain_path = re.compile(r"(/(?!\.\.?(/|$))[-\w.~%@:+=]+)+", re.ASCII).fullmatch


class Address(NamedTuple):
    """A normalized host and path prefix. Addresses that match the same requests are equal."""

    host: str
    #: Path prefix. Empty to match all paths.
    path: str = ""

    def __str__(self) -> str:
        return self.host + self.path


def host_name(text: str) -> str:
    """Normalize a host from a label or `Host` header: lower case, without port or trailing dot."""
    return re.sub(r":\d+$", "", text).rstrip(".").lower()


def split_list(values: str | Iterable[str]) -> list[str]:
    """Return the distinct items of one or more comma-separated lists."""
    is_list = isinstance(values, Iterable) and not isinstance(values, str)
    texts = [str(text) for text in values] if is_list else [str(values)]
    words = (word.strip() for text in texts for word in text.split(","))
    return [*dict.fromkeys(filter(None, words))]


def parse_hosts(hosts: str | Iterable[str]) -> str:
    """Validate host names, and join them with commas. Raises `SpecError`."""
    names = split_list(hosts)
    for name in names:
        if not _is_host(name):
            hint = "Write the name in lower case, without a scheme or port: `shop.example.com`."
            if name.startswith("*"):
                hint = "Wildcards aren't supported. Repeat `--http-host` for each name."
            raise SpecError("http-host", f'"{name}" isn\'t a host name', hint=hint)
    return ",".join(names)


def parse_public_paths(paths: str | Iterable[str]) -> tuple[str, ...]:
    """Parse path prefixes. A trailing `/` or `/*` is ignored. Raises `SpecError`."""
    prefixes = []
    for path in split_list(paths):
        prefix = path.removesuffix("/*").removesuffix("/")
        if not prefix:
            raise SpecError("public-path", f'"{path}" covers all paths', hint="Use `--public`.")
        if not is_plain_path(prefix):
            hint = "Write a prefix without wildcards or a query, like `/webhooks`."
            raise SpecError("public-path", f'"{path}" isn\'t a path', hint=hint)
        prefixes.append(prefix)
    return tuple(dict.fromkeys(prefixes))


def parse_origins(origins: str | Iterable[str]) -> tuple[str, ...]:
    """Parse comma-separated origins into the form that browsers send in the `Origin` header."""
    words = split_list(origins)
    for word in words:
        if not _is_origin(_origin(word)):
            hint = "Write the scheme and host, without a path: https://example.com."
            raise SpecError("allow-origin", f'"{word}" isn\'t an origin', hint=hint)
    return tuple(dict.fromkeys(map(_origin, words)))


def _origin(word: str) -> str:
    origin = word.lower().removesuffix("/")
    return origin.removesuffix(":443" if origin.startswith("https:") else ":80")
