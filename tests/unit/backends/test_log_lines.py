"""Parsing the text and the call ID from a replica's log line."""

from __future__ import annotations

import json

import pytest

from funker.backends.log_lines import parse_structured_line
from funker.backends.models import LogLine

FIELDS = {"time": "T", "function": "add", "call": "c1", "stream": "stdout", "text": "hello"}


def line(text: str) -> LogLine:
    return LogLine(text=text, stream="stdout", replica="add.1", time="T2")


def test_a_replicas_line_becomes_the_text_and_the_id_of_the_call() -> None:
    parsed = parse_structured_line(line(json.dumps(FIELDS, separators=(",", ":"))))
    assert parsed == LogLine(text="hello", stream="stdout", replica="add.1", time="T2", call="c1")
    before = json.dumps(FIELDS | {"call": None}, separators=(",", ":"))
    assert parse_structured_line(line(before)).call == ""


@pytest.mark.parametrize(
    "text",
    [
        "hello",
        "",
        '{"time":',
        '{"time":1}',
        json.dumps(FIELDS | {"more": 1}, separators=(",", ":")),
        json.dumps(FIELDS | {"text": 1}, separators=(",", ":")),
    ],
)
def test_plain_lines_stay_unchanged(text: str) -> None:
    assert parse_structured_line(line(text)) == line(text)
