"""Prepares the README and the metadata for the package's page on PyPI. Pure.

PyPI doesn't resolve relative addresses, so they are replaced with those of the release's tag.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable

_RELATIVE = r"(?![a-z][a-z0-9+.-]*:|//|#)"
#: Matches code, which stays as it is, or the text before a relative address and that address.
_CODE_OR_ADDRESS = re.compile(
    r"^ *```.*?^ *```|`[^`\n]*`"
    rf"""|(?P<before>\]\(|\b(?:src|srcset|href)="|^\[[^]\n]+\]: +)(?P<path>{_RELATIVE}[^\s)"]+)""",
    re.MULTILINE | re.DOTALL,
)
IMAGE_SUFFIXES = (".png", ".svg", ".gif", ".jpg")


def with_addresses(markdown: str, replacement: Callable[[str], str]) -> str:
    """Replace the relative address of each link and image."""

    def replace(match: re.Match[str]) -> str:
        return match["before"] + replacement(match["path"]) if match["path"] else match[0]

    return _CODE_OR_ADDRESS.sub(replace, markdown)


def repository_url(path: str, source_url: str, tag: str) -> str:
    """`source_url` is the address of the repository on GitHub."""
    view = "raw" if path.endswith(IMAGE_SUFFIXES) else "blob"
    return f"{source_url}/{view}/{tag}/{path.removeprefix('./')}"


def with_absolute_links(readme: str, source_url: str, tag: str) -> str:
    return with_addresses(readme, lambda path: repository_url(path, source_url, tag))


def with_project_urls(pyproject: str, source_url: str, tag: str) -> str:
    """Return `pyproject.toml` with the links for PyPI's sidebar."""
    urls = {
        "Source": source_url,
        "Documentation": f"{source_url}/blob/{tag}/docs/README.md",
        "Changelog": f"{source_url}/blob/{tag}/CHANGELOG.md",
        "Issues": f"{source_url}/issues",
    }
    lines = [f"{name} = {json.dumps(url)}" for name, url in urls.items()]
    return "\n".join([pyproject, "[project.urls]", *lines, ""])
