"""Splits a Dockerfile into instructions, as Docker's parser does. Pure."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

#: Matches the parser directives at the top of a file, through to the one that sets the escape
#: character.
_ESCAPE_DIRECTIVE = re.compile(
    r"(?:[ \t]*#[ \t]*\w+[ \t]*=.*\n)*?[ \t]*#[ \t]*escape[ \t]*=[ \t]*([`\\])", re.IGNORECASE
)
#: Matches a flag and its value, which may be quoted.
_FLAG = re.compile(r"""--([\w-]+)(?:=((?:"[^"]*"|'[^']*'|\S)*))?\s*""")
#: Matches the start of a here-document, and captures its delimiter.
_HERE_DOCUMENT = re.compile(r"""(?<!<)<<-?\s*["']?([^\s"'<>;&|()]+)""")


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
    """Return the instructions. Continued lines are joined.

    Comments and the bodies of here-documents are dropped.
    """
    directive = _ESCAPE_DIRECTIVE.match(dockerfile)
    escape = directive[1] if directive else "\\"
    instructions: list[Instruction] = []
    first_line = 0
    text = ""
    lines = [line.rstrip() for line in dockerfile.split("\n")]
    last_body_line = 0
    for number, line in enumerate(lines, start=1):
        if number <= last_body_line or not line or line.lstrip().startswith("#"):
            continue
        first_line = first_line or number
        text += line.removesuffix(escape)
        if not line.endswith(escape):
            instructions.append(Instruction.parse(first_line, text))
            last_body_line = _end_of_here_documents(instructions[-1], lines, number)
            first_line = 0
            text = ""
    if text.strip():  # the last line ends with the escape character
        instructions.append(Instruction.parse(first_line, text))
    return instructions


def _end_of_here_documents(instruction: Instruction, lines: Sequence[str], end: int) -> int:
    """Return the last line of the here-documents of an instruction that ends at line `end`."""
    if instruction.name in ("RUN", "COPY", "ADD", "ONBUILD"):
        for delimiter in _HERE_DOCUMENT.findall(instruction.rest):
            closing = (at for at in range(end, len(lines)) if lines[at].lstrip("\t") == delimiter)
            end = next(closing, end - 1) + 1  # without a closing line, `<<` is the shell's operator
    return end
