"""Splits a Dockerfile into instructions, as Docker's parser does. Pure."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator
from typing import NamedTuple

#: Matches the parser directives at the top of a file, through to the one that sets the escape
#: character.
_ESCAPE_DIRECTIVE = re.compile(
    r"(?:[ \t]*#[ \t]*\w+[ \t]*=.*\n)*?[ \t]*#[ \t]*escape[ \t]*=[ \t]*([`\\])", re.IGNORECASE
)
#: Matches a flag and its value, which may be quoted.
_FLAG = re.compile(r"""--([\w-]+)(?:=((?:"[^"]*"|'[^']*'|\S)*))?\s*""")


class Instruction(NamedTuple):
    line: int  # the first line, counted from 1
    name: str  # in upper case
    rest: str  # flags and arguments

    @classmethod
    def parse(cls, line: int, text: str) -> Instruction:
        name, *rest = text.split(maxsplit=1) or [""]
        return cls(line, name.upper(), "".join(rest).strip())

    def flags(self) -> list[tuple[str, str]]:
        """Return the name and value of each flag. A flag without a value has the value "true"."""
        return [
            (match[1], "true" if match[2] is None else match[2].strip("\"'"))
            for match in self._flag_matches()
        ]

    def arguments(self) -> list[str]:
        """Return the words or the JSON array after the flags."""
        text = self.rest[max((match.end() for match in self._flag_matches()), default=0) :]
        if text.startswith("["):
            with contextlib.suppress(ValueError, RecursionError):
                return [str(word) for word in json.loads(text)]
        return text.split()

    def _flag_matches(self) -> Iterator[re.Match[str]]:
        position = 0
        while match := _FLAG.match(self.rest, position):
            yield match
            position = match.end()


def parse_instructions(dockerfile: str) -> list[Instruction]:
    """Return the instructions. Continued lines are joined, and comments are dropped."""
    directive = _ESCAPE_DIRECTIVE.match(dockerfile)
    escape = directive[1] if directive else "\\"
    instructions: list[Instruction] = []
    first_line = 0
    text = ""
    for number, raw_line in enumerate(dockerfile.split("\n"), start=1):
        line = raw_line.rstrip()
        if not line or line.lstrip().startswith("#"):
            continue
        first_line = first_line or number
        text += line.removesuffix(escape)
        if not line.endswith(escape):
            instructions.append(Instruction.parse(first_line, text))
            first_line = 0
            text = ""
    if text.strip():  # the last line ends with the escape character
        instructions.append(Instruction.parse(first_line, text))
    return instructions
