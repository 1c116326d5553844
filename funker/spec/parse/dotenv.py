"""Parses a project's `.env` like Docker Compose. Pure.

NAME=text # comment        a comment needs a space before it; ${OTHER} is interpolated
NAME="text\\n${OTHER}"      may span lines, and contain escapes and variables
NAME='text'                may span lines, and is literal except for \\'
NAME: text                 the same as with `=`
export NAME=text           the same as without `export`

python-dotenv isn't used because its rules differ: it interpolates inside single quotes, and doesn't
expand `$NAME` or `$$`.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Callable, Mapping

from funker.spec.parse.interpolation import check_expansion, interpolate_variables
from funker.spec.parse.values import SpecError

_BLANKS_AND_COMMENTS = re.compile(r"(?:\s+|#[^\n]*)*")
#: Matches `[export] NAME` and the `=` or `:` after it, if any. Captures the name and separator.
_NAME = re.compile(r"(?:export[^\S\n]+)?([\w.\[\]-]+)[^\S\n]*(?:([=:])[^\S\n]*|(?=\n)|$)")
_QUOTED = re.compile(r""""((?:\\.|[^"\\])*)"|'((?:\\.|[^'\\])*)'""", re.DOTALL)
_LINE = re.compile(r"[^\n]*")
_ESCAPE = re.compile(r"""\\(?:([abfnrtv$"\\])|0([0-3][0-7]{2}))""")
#: Replacement for each escape character. `$` becomes `$$`, because interpolation runs afterwards.
_ESCAPED = {**dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True)), "$": "$$"}


def parse_dotenv(
    text: str,
    environ: Mapping[str, str],
    *,
    where: object,
    missing: Callable[[str], object] = str,
) -> dict[str, str]:
    """Return the file's variables. During interpolation, `environ` takes precedence over the file.

    `missing` is called for each unset variable. Raises `SpecError` with `where` and the line
    number.
    """
    variables: dict[str, str] = {}
    scope = ChainMap(dict(environ), variables)
    expanded_chars = 0
    position = _match_end(_BLANKS_AND_COMMENTS, text, 0)
    while position < len(text):
        start = position
        try:
            name = _NAME.match(text, position)
            if name is None:
                entry = _LINE.match(text, position)
                hint = "Write NAME=VALUE, with a \\ before quotes within quotes."
                raise SpecError(entry[0] if entry else "", "expected a variable", hint=hint)
            position = name.end()
            if name[2]:  # a bare name takes its value from `environ`, so there is nothing to add
                template, position = _value(text, position)
                variables[name[1]] = interpolate_variables(template, scope, missing=missing)
                expanded_chars += len(variables[name[1]])
                check_expansion(expanded_chars, field=name[1])
        except SpecError as error:
            line = text.count("\n", 0, start) + 1
            raise SpecError(f"{where}:{line}", error.message, hint=error.hint) from None
        position = _match_end(_BLANKS_AND_COMMENTS, text, position)
    return variables


def _value(text: str, position: int) -> tuple[str, int]:
    """Return the uninterpolated value that starts at `position`, and the offset of its end."""
    if text[position : position + 1] not in ("'", '"'):
        end = _match_end(_LINE, text, position)
        return text[position:end].partition(" #")[0].rstrip(), end
    quoted = _QUOTED.match(text, position)
    if quoted is None:
        raise SpecError(
            text[position], "the closing quote is missing", hint="Put one at the end of the value."
        )
    if quoted[2] is not None:
        return quoted[2].replace("\\'", "'").replace("$", "$$"), quoted.end()
    return _ESCAPE.sub(_unescaped, quoted[1]), quoted.end()


def _unescaped(escape: re.Match[str]) -> str:
    return _ESCAPED.get(escape[1], escape[1]) if escape[1] else chr(int(escape[2], 8))


def _match_end(pattern: re.Pattern[str], text: str, position: int) -> int:
    match = pattern.match(text, position)
    return match.end() if match else position
