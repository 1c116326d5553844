"""Decides whether a request to a private function needs no token (`--public-path`). Pure.

The app, not the gateway, resolves dot segments, and servers differ in how they do that. So a path
that any server could resolve to a parent directory is never public.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from urllib.parse import unquote

#: Matches the start of a parent segment, including Tomcat's `..;` and Windows's backslashes.
_has_parent_segment = re.compile(r"[/\\]\.\.").search


def is_below(path: str, prefixes: Sequence[str]) -> bool:
    """Whether the path, as the client sent it, is one of the prefixes or lies below one."""
    if not any(path == prefix or path.startswith(f"{prefix}/") for prefix in prefixes):
        return False
    # Decoded twice, because an app may have a proxy of its own.
    return not _has_parent_segment(unquote(unquote(path)))
