"""A function's route in the gateway (host and path prefix), and its CORS origins. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from funker.spec.parse.values import SpecError

_is_origin = re.compile(
    r"\*|[a-z][-+.a-z0-9]*://([-.\w]+|\[[\da-f:]+\])(:\d{1,5})?", re.ASCII
).fullmatch


class Address(NamedTuple):
    """A normalized host and path prefix. Addresses that match the same requests are equal."""

    host: str
    #: Path prefix. Empty to match all paths.
    path: str = ""

    @classmethod
    def read(cls, http: Mapping[str, Any]) -> Address | None:
        """Return the address for a function's `host` and `path`, or None without a host."""
        host = host_name(str(http.get("host") or ""))
        return cls(host, str(http.get("path") or "").rstrip("/")) if host else None

    def __str__(self) -> str:
        return self.host + self.path


def host_name(text: str) -> str:
    """Normalize a host from a label or `Host` header: lower case, without port or trailing dot."""
    return re.sub(r":\d+$", "", text).rstrip(".").lower()


def parse_origins(origins: str | Iterable[str]) -> tuple[str, ...]:
    """Parse comma-separated origins into the form that browsers send in the `Origin` header."""
    texts = [origins] if isinstance(origins, str) else origins
    words = [word.strip() for text in texts for word in str(text).split(",") if word.strip()]
    for word in words:
        if not _is_origin(_origin(word)):
            hint = "Write the scheme and host, without a path: https://example.com."
            raise SpecError("allow-origin", f'"{word}" isn\'t an origin', hint=hint)
    return tuple(dict.fromkeys(map(_origin, words)))


def _origin(word: str) -> str:
    origin = word.lower().removesuffix("/")
    return origin.removesuffix(":443" if origin.startswith("https:") else ":80")
