"""Parsing arguments from text."""

from __future__ import annotations

import pytest

from funker.protocol.arguments import from_form, value


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1", 1),
        ("true", True),
        ("null", None),
        ('{"a": [1]}', {"a": [1]}),
        ('"1"', "1"),
        ("Ada", "Ada"),
        ("007", "007"),
        ("", ""),
        ("NaN", "NaN"),
        ("12e4567", "12e4567"),
        ("[1, 12e4567]", "[1, 12e4567]"),
        ("12e-4567", "12e-4567"),
        ("-0.0e7", "-0.0e7"),
        ("[-0.0e7]", [0.0]),
        ("1.5", 1.5),
        ("1.10", "1.10"),
        ("\ufeff[1]", [1]),
        ("12345678901234567890", 12345678901234567890),
        ("[" * 100_000, "[" * 100_000),
    ],
)
def test_text_is_parsed_as_json_if_possible(text: str, expected: object) -> None:
    assert value(text) == expected


def test_a_form_becomes_arguments_by_name() -> None:
    assert from_form("x=1&name=Ada+L%C3%B6&flag&tag=a&tag=2") == {
        "x": 1,
        "name": "Ada Lö",
        "flag": "",
        "tag": ["a", 2],
    }
    assert from_form("") == {}


def test_a_number_too_large_for_the_receiver_stays_text() -> None:
    assert from_form("id=12345678901234567890&n=5", 2**53 - 1) == {
        "id": "12345678901234567890",
        "n": 5,
    }


def test_a_form_that_isn_t_utf_8_is_refused() -> None:
    with pytest.raises(ValueError, match="%E9 in a form or query isn't UTF-8"):
        from_form("name=Jos%E9")
