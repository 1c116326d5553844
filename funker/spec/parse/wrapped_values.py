"""Recognizes a key of several lines that lacks its quotes in a file of variables. Pure.

Its further lines look like variables: `MIIEvQ` like a bare name, and `c2Vj9Qw==` like a name with
the value `=`.
"""

from __future__ import annotations

import re
from collections.abc import Container

_BASE64_LINE = re.compile(r"""([\w+/-]+)(={0,2})["']?""")
#: Matches a PEM header at the end of a line.
_PEM_HEADER = re.compile(r"-----BEGIN [A-Z0-9 ]+-----$")
#: Matches the end of a full line of base64, which is wrapped at 60, 64, 70 or 76 characters.
_FULL_LINE_END = re.compile(r"[A-Za-z0-9+/]{60}$")
#: A shorter word in mixed case is more likely a name.
_MIN_BASE64_CHARS = 12


def continuation_lines(text: str, environ: Container[str]) -> set[int]:
    """Return the numbers of the lines that seem to continue the value on the line before."""
    numbers = set()
    is_value_open = False
    for number, line in enumerate(map(str.strip, text.split("\n")), start=1):
        base64 = _BASE64_LINE.fullmatch(line)
        if base64 and base64[1] not in environ and _is_data(base64, is_value_open=is_value_open):
            numbers.add(number)
            is_value_open = not base64[2]
        else:
            is_full = _FULL_LINE_END.search(line) and not line.startswith("#")
            is_value_open = bool(is_full) or ends_with_pem_header(line)
    return numbers


def ends_with_pem_header(text: str) -> bool:
    return bool(_PEM_HEADER.search(text))


def _is_data(base64: re.Match[str], *, is_value_open: bool) -> bool:
    word, padding = base64.groups()
    has_mixed_case = word not in (word.upper(), word.lower())
    if padding == "==":
        return has_mixed_case or is_value_open
    if not has_mixed_case or "_" in word:
        return False
    return is_value_open or (not padding and len(word) >= _MIN_BASE64_CHARS)
