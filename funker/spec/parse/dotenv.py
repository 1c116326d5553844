"""Parses `.env` and other env files like Docker Compose. Pure.

NAME=text # comment        a comment needs a space before it; ${OTHER} is interpolated
NAME="text\\n${OTHER}"      may span lines, and contain escapes and variables
NAME='text'                may span lines, and is literal except for \\'
NAME: text                 the same as with `=`
export NAME=text           the same as without `export`

A project's `.env` may have entries for other tools. So a value with invalid quotes or `${` is taken
literally, and marked as `Truncated`. Only a command that uses it is refused.

python-dotenv isn't used because its rules differ: it interpolates inside single quotes, and doesn't
expand `$NAME` or `$$`.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from funker.spec.parse.interpolation import (
    ExpansionTooLarge,
    check_expansion,
    interpolate_variables,
    variable_names,
)
from funker.spec.parse.unset_variables import Truncated, incomplete, unset_names
from funker.spec.parse.values import SpecError
from funker.spec.parse.wrapped_values import continuation_lines, ends_with_pem_header

_BLANKS_AND_COMMENTS = re.compile(r"(?:\s+|#[^\n]*)*")
#: Matches `[export] NAME` and the `=` or `:` after it, if any. Captures the name and separator.
_NAME = re.compile(
    r"(?:export[^\S\n]+)?([\w.\[\]-]+|[^\s=\0]+(?==))[^\S\n]*(?:([=:])[^\S\n]*|(?=\n)|$)"
)
_QUOTED = re.compile(r""""((?:\\.|[^"\\])*)"|'((?:\\.|[^'\\])*)'""", re.DOTALL)
_LINE = re.compile(r"[^\n]*")
_ESCAPE = re.compile(r"""\\(?:([abfnrtv$"\\])|0([0-3][0-7]{2}))""")
#: Replacement for each escape character. `$` becomes `$$`, because interpolation runs afterwards.
_ESCAPED = {**dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True)), "$": "$$"}

_DOLLAR_HINT = "To keep a `$`, put the value in single quotes. For a variable, write `${NAME}`."
_QUOTES_HINT = "Put a value of several lines in quotes."


def _truncated(value: str, problem: str, hint: str) -> Truncated:
    marked = Truncated(value)
    marked.problem = problem
    marked.hint = hint
    return marked


class Entry(NamedTuple):
    name: str
    #: None for a name without `=`.
    value: str | None
    line: int


def parse_dotenv(text: str, environ: Mapping[str, str], *, where: object) -> dict[str, str]:
    """Return the file's variables. During interpolation, `environ` takes precedence over the file.

    Raises `SpecError` with `where` and the line number, and without any value.
    """
    parsed = entries(text, environ, where=where)
    return {entry.name: entry.value for entry in parsed if entry.value is not None}


def entries(text: str, environ: Mapping[str, str], *, where: object) -> Iterator[Entry]:
    """Like `parse_dotenv`, but yield each entry."""
    variables: dict[str, str] = {}
    invalid: SpecError | None = None
    scope = ChainMap(dict(environ), variables)
    continuations = continuation_lines(text, environ)
    expanded_chars = 0
    line = 1
    start = 0
    position = _match_end(_BLANKS_AND_COMMENTS, text, 0)
    while position < len(text):
        line += text.count("\n", start, position)
        start = position
        name = _NAME.match(text, position)
        if name is None:
            hint = "Write NAME=VALUE, and put a value of several lines in quotes."
            # After an invalid value, this line is probably a part of it.
            raise invalid or SpecError(f"{where}:{line}", "expected a variable", hint=hint)
        key, place, position = name[1], f"{where}:{line}: {name[1]}", name.end()
        if name[2]:
            try:
                is_quoted = text.startswith(("'", '"'), position)
                template, position = _value(text, position)
                variables[key] = _interpolated(template, scope, place)
                is_cut = line + 1 in continuations or ends_with_pem_header(template)
                if is_cut and not is_quoted and line not in continuations:
                    problem = f"{place} gets only the first line of its value"
                    variables[key] = _truncated(variables[key], problem, _QUOTES_HINT)
                expanded_chars += len(variables[key])
                check_expansion(expanded_chars, field="")
            except SpecError as error:
                # The field is the name in `${NAME:?message}`, or else a part of the value.
                problem = error.message if error.field.isidentifier() else error.problem
                invalid = SpecError(place, problem, hint=error.hint)
                if error.field.isidentifier() or isinstance(error, ExpansionTooLarge):
                    raise invalid from None
                position = _match_end(_LINE, text, name.end())
                variables[key] = _truncated(
                    text[name.end() : position], invalid.message, error.hint
                )
        yield Entry(key, variables[key] if name[2] else None, line)
        position = _match_end(_BLANKS_AND_COMMENTS, text, position)


def _interpolated(template: str, scope: Mapping[str, str], place: str) -> str:
    """Return a value, which is marked if it has lost a part or includes one that has."""
    unset: list[str] = []
    unset_in_braces: list[str] = []
    value = interpolate_variables(template, scope, missing=unset.append)
    interpolate_variables(template, scope, bare=False, missing=unset_in_braces.append)
    parts = [scope[name] for name in variable_names(template) if name in scope]
    if lacking := [*unset_in_braces, *unset_names(parts)]:
        return incomplete(value, lacking)
    if len(unset) > len(unset_in_braces):
        problem = f"{place} loses a part of its value, because a `$` in it names an unset variable"
        return _truncated(value, problem, _DOLLAR_HINT)
    for part in parts:
        if isinstance(part, Truncated):
            return _truncated(value, part.problem, part.hint)
    return value


def _value(text: str, position: int) -> tuple[str, int]:
    """Return the uninterpolated value that starts at `position`, and the offset of its end."""
    if text[position : position + 1] not in ("'", '"'):
        end = _match_end(_LINE, text, position)
        return text[position:end].partition(" #")[0].rstrip(), end
    quoted = _QUOTED.match(text, position)
    if quoted is None:
        raise SpecError("", "the closing quote is missing", hint="Put one at the end of the value.")
    if text[quoted.end() : quoted.end() + 1].strip() not in ("", "#"):
        hint = "Put a \\ before quotes within quotes."
        raise SpecError("", "the value continues after its closing quote", hint=hint)
    if quoted[2] is not None:
        return quoted[2].replace("\\'", "'").replace("$", "$$"), quoted.end()
    return _ESCAPE.sub(_unescaped, quoted[1]), quoted.end()


def _unescaped(escape: re.Match[str]) -> str:
    return _ESCAPED.get(escape[1], escape[1]) if escape[1] else chr(int(escape[2], 8))


def _match_end(pattern: re.Pattern[str], text: str, position: int) -> int:
    match = pattern.match(text, position)
    return match.end() if match else position
