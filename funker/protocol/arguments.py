"""Parses call arguments from text: `x=1` on a command line, `?x=1` in a URL, or a form. Pure."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NoReturn
from urllib.parse import parse_qsl

_SEPARATOR = re.compile(r"\s*[{:,] ?(\s*)")
_SPACES = re.compile(" *")


def value(text: str, largest: int | None = None) -> Any:
    """Return the value of a text whose parameter has no annotation.

    JSON is parsed, except for a number that wouldn't print back the same, such as `1.10` or `12e3`.
    `largest` is the largest integer of a receiver whose numbers are doubles.
    """
    parsed = json_or_text(text, largest)
    if isinstance(parsed, str | list | dict):
        return parsed
    printed = json.dumps(parsed)
    if largest is not None and isinstance(parsed, float):  # JavaScript prints these differently
        return text if "e" in printed or parsed.is_integer() or printed != text else parsed
    return parsed if printed == text else text


def json_or_text(text: str, largest: int | None = None) -> Any:
    """Parse `text` as JSON, or return it unchanged if it isn't valid JSON.

    Numbers that would lose precision, such as long ids, remain strings.
    """
    try:
        return parse_json(text, largest)
    except (ValueError, RecursionError):
        return text


def to_json(texts: Mapping[str, str]) -> bytes:
    """Return a JSON object on one line in which each number keeps its spelling, as `1.10`."""
    members = []
    for name, text in texts.items():
        parsed = json_or_text(text)
        is_literal = not isinstance(parsed, str) and text.strip().isprintable()
        literal = text.strip("\r\n") if is_literal else json.dumps(parsed, ensure_ascii=False)
        members.append(f"{json.dumps(name, ensure_ascii=False)}: {literal}")
    # A lone surrogate from an escape in a JSON value becomes that escape again.
    return f"{{{', '.join(members)}}}".encode(errors="backslashreplace")


def json_fields(document: str) -> Iterator[tuple[str, str, Any]]:
    """Yield the name, text and value of each member of a valid JSON object."""
    decoder = json.JSONDecoder()
    tokens = []
    end = 0
    while (separator := _SEPARATOR.match(document, end)) and document[separator.end()] != "}":
        parsed, end = decoder.raw_decode(document, separator.end())
        if spaces := _SPACES.match(document, end):
            end = spaces.end()
        text = parsed if isinstance(parsed, str) else document[separator.start(1) : end]
        tokens.append((text, parsed))
    for (name, _), (text, parsed) in zip(tokens[::2], tokens[1::2], strict=True):
        yield name, text, parsed


def from_form(form: str, largest: int | None = None) -> dict[str, Any]:
    """Parse `x=1&y=2` into keyword arguments. Raises `ValueError` if the form isn't UTF-8."""
    return group_by_name((name, value(text, largest)) for name, text in form_fields(form))


def form_fields(form: str) -> list[tuple[str, str]]:
    """Return the names and texts in `x=1&y=2`. Raises `ValueError` if the form isn't UTF-8."""
    try:
        return parse_qsl(form, keep_blank_values=True, errors="strict")
    except UnicodeDecodeError as error:
        escaped = "".join(f"%{byte:02X}" for byte in error.object[error.start : error.end])
        raise ValueError(f"{escaped} in a form or query isn't UTF-8") from None


def group_by_name(fields: Iterable[tuple[str, Any]]) -> dict[str, Any]:
    """Group values by name. A repeated name maps to the list of its values."""
    grouped: dict[str, list[Any]] = {}
    for name, field_value in fields:
        grouped.setdefault(name, []).append(field_value)
    return {name: values if len(values) > 1 else values[0] for name, values in grouped.items()}


def parse_json(text: str, largest: int | None = None) -> Any:
    """Parse strict JSON. Unlike `json.loads`, this rejects NaN and Infinity.

    Raises `ValueError` for invalid JSON, and for numbers that overflow or underflow.
    """

    def parse_int(digits: str) -> int:
        number = int(digits)
        if largest is not None and abs(number) > largest:
            raise ValueError(f"{digits} is too large")
        return number

    text = text.removeprefix("\ufeff")
    return json.loads(
        text, parse_int=parse_int, parse_float=_parse_finite_float, parse_constant=_refuse_constant
    )


def _parse_finite_float(digits: str) -> float:
    number = float(digits)
    underflows = not number and digits.lower().partition("e")[0].strip("-0.")
    if math.isinf(number) or underflows:
        raise ValueError(f"{digits} is a number that can't be represented")
    return number


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")
