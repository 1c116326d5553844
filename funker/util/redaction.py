"""Masks known values in a message. Pure."""

from __future__ import annotations

import itertools
import json
import re
from collections.abc import Iterable, Iterator

#: Stands for a value that isn't shown.
MASK = "(hidden)"
#: A shorter value, such as `true` or `prod`, may occur in any text by chance.
MIN_DISTINCT_CHARS = 6
#: Matches the password in a URL, and in a query or a connection string.
_LOGIN_PATTERN = r"://[^/:\s]*:(.+)@|(?i:password|pwd)=([^\s&;]+)"


def distinct_parts(values: Iterable[str], *, name: str) -> list[str]:
    """Return the values' lines and passwords that are long enough to mask, and not in `name`."""
    lines = [line.strip() for value in values for line in value.splitlines()]
    parts = lines + [password for line in lines for password in passwords_in(line)]
    return [part for part in parts if len(part) >= MIN_DISTINCT_CHARS and part not in name]


def passwords_in(value: str) -> Iterator[str]:
    """Yield the passwords in a URL or a connection string, in each form that an error may quote."""
    if "@" not in value and "=" not in value:  # spares most replicas the pattern's compilation
        return
    for match in re.finditer(_LOGIN_PATTERN, value):
        from urllib.parse import unquote  # most replicas never need this slow import

        password = match[1] or match[2]
        yield from (password, unquote(password))
        # A parser splits the URL at a delimiter that isn't escaped, and complains about a piece.
        yield from re.split(r"[/?#@:]", password)


def spellings_of(value: str) -> set[str]:
    """Return a value as it is, and as JSON and Python escape it."""
    return {value, json.dumps(value, ensure_ascii=False)[1:-1], repr(value)[1:-1]}


def mask_values(message: str, values: Iterable[str]) -> str:
    """Mask each occurrence of the values in a message. A short one only counts as a whole word."""
    quoted = {
        part
        for value in values
        if value.strip()
        for spelling in spellings_of(value)
        for part in _quoted_parts(spelling, message)
    }
    patterns = [
        re.escape(part) if len(part) >= MIN_DISTINCT_CHARS else rf"(?<!\w){re.escape(part)}(?!\w)"
        for part in sorted(quoted, key=len, reverse=True)
    ]
    return re.sub("|".join(patterns), MASK, message) if patterns else message


def cut_parts(values: Iterable[str], message: str) -> set[str]:
    """Return what size limits have left of the values, at the ends of lines and beside `...`."""
    marked = re.sub(r"\A|\Z|[\r\n]|\.\.\.", "…", message)
    return {
        part
        for value in values
        for spelling in spellings_of(value)
        for part in _quoted_parts(spelling, marked)
        if not _is_word_of_login_url(part, value)
    }


def _is_word_of_login_url(part: str, value: str) -> bool:
    """Such a URL begins and ends with common words, such as `postgres`, which aren't secret."""
    is_word = re.fullmatch(r"[a-z_]+", part) is not None
    return is_word and "://" in value and any(passwords_in(value))


def _quoted_parts(value: str, message: str) -> Iterator[str]:
    """Yield the value if the message has it, and its ends if the message has shortened it."""
    if value in message:
        yield value
    for before, after in itertools.pairwise(message.split("…")):
        start = before.rfind(value[:MIN_DISTINCT_CHARS])
        if start >= 0 and value.startswith(before[start:]):
            yield before[start:]
        head, end, _ = after.partition(value[-MIN_DISTINCT_CHARS:])
        if end and value.endswith(head + end):
            yield head + end
