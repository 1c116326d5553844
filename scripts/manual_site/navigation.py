"""Derives the site's menu from the manual's index. Pure.

Each table row that links to pages is a section of the menu. Its first cell is the section's title,
and the text of each link is the page's title. A link to a heading makes no entry.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping

from manual_site import pages

INDEX = "docs/README.md"
_ROW = re.compile(r"^\| (.+?) \|(.+)\|$", re.MULTILINE)
_LINK = re.compile(r"\[([^]]+)\]\(([^)#]+)\)")


def sections(index: str) -> dict[str, dict[str, str]]:
    """Return the titles and paths of each section's pages. Paths are relative to `docs/`."""
    menu: dict[str, dict[str, str]] = {}
    for section, cells in _ROW.findall(index):
        for title, address in _LINK.findall(cells):
            target, _ = pages.target_of(INDEX, address)
            if pages.is_published(target):
                path = pages.published_path(target).removeprefix("docs/")
                menu.setdefault(section, {})[title.replace("`", "")] = path
    return menu


def as_toml(menu: Mapping[str, Mapping[str, str]], source_url: str) -> str:
    """Return the value of Zensical's `nav`."""

    def entry(title: str, value: str) -> str:
        return f"{{{json.dumps(title)} = {value}}}"

    entries = [entry("Overview", json.dumps(INDEX.removeprefix("docs/")))]
    for section, paths in menu.items():
        children = ", ".join(entry(title, json.dumps(path)) for title, path in paths.items())
        entries.append(entry(section, f"[{children}]"))
    entries.append(entry("Source code", json.dumps(source_url)))
    return f"[{', '.join(entries)}]"
