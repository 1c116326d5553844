"""Writes Markdown."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Sequence

#: Texts that a shell needs in quotes.
_quoted = re.compile(r"(?<![\w`])'([^'`\s][^'`]*)'(?![\w`])")
#: Options and variables without backquotes.
_named = re.compile(r"(?<![\w`.-])(--[a-z][a-z-]+|FUNKER_[A-Z_]+)\b")


def page(title: str, *parts: str) -> str:
    notice = "<!-- Made by scripts/reference from the code: change it there. -->"
    return "\n\n".join([f"# {title}", notice, *map(_wrapped, filter(None, parts))]) + "\n"


def _wrapped(part: str) -> str:
    if "\n" in part or part.startswith(("|", "#")):
        return part
    return textwrap.fill(part, 110, break_long_words=False, break_on_hyphens=False)


def table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table without empty columns. Without rows, return ""."""
    rows = [[" ".join(cell.split()).replace("|", r"\|") for cell in row] for row in rows]
    kept = [at for at in range(len(heads)) if any(row[at] for row in rows)]
    if not rows:
        return ""
    lines = [[heads[at] for at in kept], *([row[at] for at in kept] for row in rows)]
    texts = ["".join(f"| {cell} ".replace("  ", " ") for cell in line) + "|" for line in lines]
    return "\n".join([texts[0], "|---" * len(kept) + "|", *texts[1:]])


def sentence(text: str) -> str:
    """Add a capital letter and a full stop."""
    text = " ".join(text.split())
    if not text:
        return ""
    if re.match(r"[a-z]+\b(?![.:_(/=])", text):
        text = text[0].upper() + text[1:]
    return text if text.endswith((".", "!", "?", "…")) else f"{text}."


def prose(text: str) -> str:
    """Escape plain text, and mark options, variables and quoted words as code."""
    parts = re.split(r"(`[^`]*`)", _quoted.sub(r"`'\1'`", text))
    parts = [part for each in parts for part in _marked(each)]
    return "".join(
        part if part.startswith("`") else re.sub(r"([*<])", r"\\\1", part) for part in parts
    )


def _marked(text: str) -> list[str]:
    """Split the text. Every second part is an option or a variable, marked as code."""
    return [text] if text.startswith("`") else re.split(r"(`[^`]*`)", _named.sub(r"`\1`", text))


def anchor(heading: str) -> str:
    """Return GitHub's link to a heading."""
    return "#" + re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def code(text: str, language: str = "python") -> str:
    return f"```{language}\n{text}\n```"
