"""Parses tables in docstrings, such as

FUNKER_QUEUE_LIMIT   calls that wait for one function (16384)
funker.http.public, .host, .path
                     a description may start on the next line, and span several lines
"""

from __future__ import annotations

import re
from typing import NamedTuple

_row = re.compile(
    r"(?P<names>[A-Za-z][\w.-]*\*?(?:=\w+)?(?:, \.?[\w.-]+\*?)*)(?: {2,}(?P<meaning>.*))?"
)


class Row(NamedTuple):
    """A row: names, their meaning, and the stated default."""

    names: tuple[str, ...]
    meaning: str
    default: str = ""


def rows(text: str | None, prefixes: str | tuple[str, ...]) -> list[Row]:
    """Return the rows for names with one of the prefixes, in order."""
    found: list[tuple[str, list[str]]] = []
    indent = -1  # of the current row; -1: none
    for line in (text or "").splitlines():
        depth = len(line) - len(line.lstrip())
        match = _row.fullmatch(line.strip())
        if line.strip() and indent >= 0 and depth > indent:
            found[-1][1].append(line.strip())
        elif match and match["names"].startswith(prefixes):
            found.append((match["names"], [match["meaning"] or ""]))
            indent = depth
        else:
            indent = -1
    return [_read(names, " ".join(filter(None, meaning))) for names, meaning in found]


def _read(names: str, meaning: str) -> Row:
    first, *others = names.split(", ")
    stem = first.rpartition(".")[0]
    full = (first, *(stem + name if name.startswith(".") else name for name in others))
    match = re.fullmatch(r"(.*?) ?\(([^()]*)\)", meaning)
    return Row(full, match[1], match[2]) if match else Row(full, meaning)
