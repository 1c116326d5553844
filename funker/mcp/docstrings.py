"""Splits a Google, NumPy or Sphinx docstring into its description and its parameters. Pure."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator

_GOOGLE_SECTION = re.compile(
    r"^(?:Args|Arguments|Parameters|Params|Keyword Args|Keyword Arguments):[ \t]*\n"
    r"((?:\n*[ \t]+\S.*\n?)+)",
    re.MULTILINE,
)
#: A docstring that begins with `Args:` loses the indentation of its entries.
_LEADING_GOOGLE_SECTION = re.compile(r"\A(?:Args|Arguments):[ \t]*\n((?:\S.*\n?(?: .*\n?)*)+)")
#: Ends at the next heading, or at a paragraph that isn't an entry.
_NUMPY_SECTION = re.compile(
    r"^(?:Other )?Parameters\n-+\n((?:(?!.+\n-{3})(?:\n(?=[ \t]|\w+ ?:))?.+\n?)+)", re.MULTILINE
)
_SPHINX_FIELD = re.compile(r"^:(param|type) ([^:\n]+):(.*\n?(?:[ \t]+.*\n?)*)", re.MULTILINE)
#: An unindented line, and the indented lines that continue it.
_ENTRY = re.compile(r"^(\S.*)((?:\n+[ \t].*)*)", re.MULTILINE)
_GOOGLE_HEAD = re.compile(r"(\w+)(?: ?\(.*?\))? ?:(.*)")


def description(doc: str) -> str:
    """Return a docstring without its parameters."""
    for section in (_GOOGLE_SECTION, _LEADING_GOOGLE_SECTION, _NUMPY_SECTION, _SPHINX_FIELD):
        doc = section.sub("", doc)
    return re.sub(r"\n{3,}", "\n\n", doc).strip()


def parameter_descriptions(doc: str) -> dict[str, str]:
    """Return the description of each parameter, as one line."""
    return {name: " ".join(text.split()) for name, text in _parameters(doc)}


def _parameters(doc: str) -> Iterator[tuple[str, str]]:
    for section in _GOOGLE_SECTION.findall(doc) or _LEADING_GOOGLE_SECTION.findall(doc):
        name = ""
        text = ""
        for head, continuation in _ENTRY.findall(textwrap.dedent(section)):
            if entry := _GOOGLE_HEAD.match(head):
                name, text = entry[1], entry[2] + continuation
            elif head.startswith("*"):
                name = ""
            else:  # a continuation line without extra indentation
                text += f" {head}{continuation}"
            if name:
                yield name, text
    for section in _NUMPY_SECTION.findall(doc):
        for head, text in _ENTRY.findall(section):
            for name in head.partition(":")[0].split(","):
                yield name.strip(), text
    for field, type_and_name, text in _SPHINX_FIELD.findall(doc):
        if field == "param":
            yield type_and_name.strip().rpartition(" ")[2], text
