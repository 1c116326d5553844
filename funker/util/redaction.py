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
#: Matches the password in a URL, or in a data source name of Go's MySQL driver.
_LOGIN_PATTERN = r"://[^/:\s]*:(.+)@|^\w+:(.+)@(?:tcp|unix)\("
#: Matches the end of a field's name that announces a credential, such as `AccountKey`.
_FIELD_NAME_PATTERN = (
    r"(?i:pass(?:word|wd|phrase)?|pwd|_pw|secret|token|salt|sig"
    r"|(?:account|access|api|private|secret)_?key)|_KEY"
)
#: Matches the value of such a field in a query, a connection string, JSON, YAML or an env file.
_FIELD_PATTERN = rf"""(?:{_FIELD_NAME_PATTERN})["']? ?[=:] ?(?:"(.*?)(?<!\\)"|'(.*?)'|([^\s&;]+))"""
#: Each match of these patterns has one of these marks.
_PASSWORD_MARKS = ("@", "=", ": ", '":')
#: How the names of variables with a credential end.
_CREDENTIAL_SUFFIXES = (
    *("KEY", "KEY_BASE", "TOKEN", "SECRET", "WEBHOOK", "WEBHOOK_URL"),
    *("PASS", "PASSWORD", "PASSWD", "PWD", "_PW"),
)


def is_credential_name(name: str) -> bool:
    return name.upper().endswith(_CREDENTIAL_SUFFIXES)


def distinct_parts(values: Iterable[str], *, name: str) -> list[str]:
    """Return the values' lines and passwords that are long enough to mask, and not in `name`."""
    lines = [line.strip() for value in values for line in value.splitlines()]
    parts = lines + [password for line in lines for password in passwords_in(line)]
    return [part for part in parts if len(part) >= MIN_DISTINCT_CHARS and part not in name]


def passwords_in(value: str) -> Iterator[str]:
    """Yield the passwords in a URL or in named fields, in each form that an error may quote."""
    if not any(mark in value for mark in _PASSWORD_MARKS):  # spares most replicas the compilation
        return
    for match in (*re.finditer(_LOGIN_PATTERN, value), *re.finditer(_FIELD_PATTERN, value)):
        from urllib.parse import unquote  # most replicas never need this slow import

        password = "".join(match.groups(""))
        yield from (password, unquote(password))
        # A parser splits the URL at a delimiter that isn't escaped, and complains about a piece.
        yield from re.split(r"[/?#@:]", password)


def spellings_of(value: str) -> set[str]:
    """Return a value as it is, and as JSON, Python, URLs and shells escape it."""
    if re.fullmatch(r"[\w.-]*", value, re.ASCII):
        return {value}
    from urllib.parse import quote, quote_plus  # most replicas never need this slow import

    data = value.encode(errors="replace")
    return {
        value,
        *(json.dumps(value, ensure_ascii=is_ascii)[1:-1] for is_ascii in (True, False)),
        *(repr(value)[1:-1], repr(data)[2:-1]),
        *(quote(data), quote(data, safe=""), quote_plus(data)),
        *(value.replace("'", escaped) for escaped in (r"'\''", "'\"'\"'")),
    }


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
