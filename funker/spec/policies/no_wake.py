"""Parses the paths and user agents whose requests neither wake an app nor keep it awake. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from funker.spec.parse.values import SpecError
from funker.spec.route import is_plain_path, split_list

#: The limit for each list. The gateway compares each request with all entries.
MAX_ENTRIES = 100
#: Every browser's `User-Agent` begins like this.
_BROWSER_PREFIX = "mozilla/5.0 ("


def parse_no_wake_paths(paths: str | Iterable[str]) -> tuple[str, ...]:
    """Parse path prefixes. A trailing `/` or `/*` is ignored. Raises `SpecError`."""
    field = "no-wake-path"
    prefixes = []
    for path in _entries(paths, field):
        prefix = path.removesuffix("/*").removesuffix("/")
        if not prefix:
            hint = "Name the paths, like `/robots.txt`."
            raise SpecError(field, f'"{path}" covers all paths, so nothing would wake', hint=hint)
        if not is_plain_path(prefix):
            hint = "Write a prefix without wildcards or a query, like `/robots.txt`."
            raise SpecError(field, f'"{path}" isn\'t a path', hint=hint)
        prefixes.append(prefix)
    return tuple(dict.fromkeys(prefixes))


def parse_no_wake_agents(agents: str | Iterable[str]) -> tuple[str, ...]:
    """Parse parts of `User-Agent` headers. Raises `SpecError`."""
    field = "no-wake-agent"
    hint = "Write a part of the User-Agent header, like `Googlebot`. Separate several with commas."
    parts = _entries(agents, field)
    for part in parts:
        if not (part.isascii() and part.isprintable()):
            raise SpecError(field, f"{part!r} isn't printable ASCII", hint=hint)
        if any(character in part for character in "*?|^$\\"):
            raise SpecError(field, f'"{part}" is a pattern, but only text is compared', hint=hint)
        if part.lower() in _BROWSER_PREFIX:
            raise SpecError(field, f'"{part}" matches all browsers', hint=hint)
    return tuple(parts)


def _entries(values: str | Iterable[str], field: str) -> list[str]:
    entries = split_list(values)
    if len(entries) > MAX_ENTRIES:
        hint = "Use shorter entries that cover several."
        raise SpecError(field, f"it has more than {MAX_ENTRIES} entries", hint=hint)
    return entries
