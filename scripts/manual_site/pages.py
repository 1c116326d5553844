"""Rewrites the manual's pages for the site. Pure. All paths are relative to the repository."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection

import package_page

#: This file becomes a page, so that the search finds its settings.
SETTINGS_FILE = "docs/reference/funker.yaml"
_SETTINGS_PAGE = SETTINGS_FILE.replace(".", "-") + ".md"
_FOR_CONTRIBUTORS = "docs/architecture.md"


def is_published(path: str) -> bool:
    """Whether the site has this file. Links to all other files lead to the repository."""
    if not path.startswith("docs/") or path == _FOR_CONTRIBUTORS:
        return False
    return path == SETTINGS_FILE or path.endswith((".md", *package_page.IMAGE_SUFFIXES))


def published_path(path: str) -> str:
    return _SETTINGS_PAGE if path == SETTINGS_FILE else path


def target_of(page: str, address: str) -> tuple[str, str]:
    """Return the file that a relative address on a page leads to, and its `#anchor` or ""."""
    path, separator, anchor = address.partition("#")
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), path)), separator + anchor


def for_site(page: str, text: str, existing: Collection[str], source_url: str, tag: str) -> str:
    """Return the Markdown of a page on the site.

    A link to a path that isn't in `existing` stays as it is, so that the strict build reports it.
    """
    if page == SETTINGS_FILE:
        return f"# funker.yaml\n\n```yaml\n{text}```\n"

    def on_site(address: str) -> str:
        target, anchor = target_of(page, address)
        if is_published(target) or target not in existing:
            return posixpath.relpath(published_path(target), posixpath.dirname(page)) + anchor
        return package_page.repository_url(target + anchor, source_url, tag)

    return _without_escapes_in_code(package_page.with_addresses(text, on_site))


def _without_escapes_in_code(markdown: str) -> str:
    """In a table's code, GitHub needs a backslash before each `|`, which Zensical would show."""

    def in_row(row: re.Match[str]) -> str:
        return re.sub(r"`[^`]+`", lambda code: code[0].replace(r"\|", "|"), row[0])

    return re.sub(r"^\|.+\|$", in_row, markdown, flags=re.MULTILINE)
