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


def distinct_lines(values: Iterable[str], *, name: str) -> list[str]:
    """Return the lines of the values that are long enough to mask, unless `name` contains them."""
    lines = (line.strip() for value in values for line in value.splitlines())
    return [line for line in lines if len(line) >= MIN_DISTINCT_CHARS and line not in name]


def mask_values(message: str, values: Iterable[str]) -> str:
    """Mask each occurrence of the values in a message. A short one only counts as a whole word."""
    quoted = {
        part
        for value in values
        if value.strip()
        for spelling in {value, json.dumps(value, ensure_ascii=False)[1:-1], repr(value)[1:-1]}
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
