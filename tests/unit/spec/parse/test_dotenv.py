"""Parsing `.env` files with the same results as Docker Compose."""

from __future__ import annotations

import pytest

from funker.spec import SpecError
from funker.spec.parse.dotenv import parse_dotenv


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("V=plain", "plain"),
        ("V = spaces around  ", "spaces around"),
        ("V=", ""),
        ("V=a # comment", "a"),
        ("V=a#b", "a#b"),
        (r"V=a\tb", r"a\tb"),
        ("V: as in YAML", "as in YAML"),
        ("  export V=1", "1"),
        ("export=2\nV=$export", "2"),
        ("# first\n\nA=1\nV=${A}$A", "11"),
        ("V=${NONE:-default}/${HOST}", "default/here"),
        ("V=pa$$word", "pa$word"),
        ('V="a # b" # comment', "a # b"),
        (r'V="{\"id\": 7}"', '{"id": 7}'),
        (r'V="one\ntwo\\n\x\0101"', "one\ntwo\\n\\xA"),
        ('V="one\n\ttwo"\nW=1', "one\n\ttwo"),
        (r'V="\$HOST ${HOST}"', "$HOST here"),
        ('V=\'{"id": "$HOST\\n"}\'', '{"id": "$HOST\\n"}'),
        (r"V='it\'s'", "it's"),
        ("HOST=there\nV=$HOST", "here"),
        ("V=1\nV=2", "2"),
    ],
)
def test_a_value_is_what_compose_makes_of_it(text: str, value: str) -> None:
    assert parse_dotenv(text, {"HOST": "here"}, where=".env")["V"] == value


def test_a_name_without_a_value_defines_nothing() -> None:
    assert parse_dotenv("HOST\nA=1\nHOST", {"HOST": "here"}, where=".env") == {"A": "1"}


def test_an_unset_variable_is_reported_as_missing() -> None:
    missing: list[str] = []
    variables = parse_dotenv("V=pa$word\n", {}, where=".env", missing=missing.append)
    assert (variables, missing) == ({"V": "pa"}, ["word"])


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("A=1\n\nV='open\nB=2\n", "p/.env:3: .*the closing quote is missing"),
        ('A=1\nV="{"id": 7}"\n', r'p/.env:2: id": 7}": expected a variable'),
        ("two words=1", "p/.env:1: two words=1"),
        ("A=1\nV=${A", "p/.env:2: .*the closing } is missing"),
    ],
)
def test_what_compose_refuses_is_refused_with_its_line(text: str, problem: str) -> None:
    with pytest.raises(SpecError, match=problem):
        parse_dotenv(text, {}, where="p/.env")
