"""Logs of long-running processes."""

from __future__ import annotations

import json
import logging

import pytest

from funker.protocol.errors import FunkerError
from funker.util.process_log import LineFormatter


def record(message: object, *arguments: object, **fields: str) -> logging.LogRecord:
    logger = logging.getLogger("funker.test")
    log_record = logger.makeRecord(
        logger.name, logging.INFO, "", 0, message, arguments, None, extra=fields
    )
    log_record.created = 0.0
    return log_record


@pytest.mark.parametrize(
    ("logged", "text"),
    [
        (record("serving %s", "tcp://*:5571"), "serving tcp://*:5571"),
        (record("100 % of\n  two lines"), "100 % of two lines"),
        (
            record(FunkerError("no key", hint="`funker up` makes it")),
            "no key. `funker up` makes it",
        ),
        (record(FunkerError("no key")), "no key"),
    ],
)
def test_each_record_is_one_line_in_the_name_of_its_process(
    logged: logging.LogRecord, text: str
) -> None:
    assert LineFormatter("funker-router", as_json=False).format(logged) == f"funker-router: {text}"


def test_a_traceback_is_in_the_same_line() -> None:
    logged = record("a call has failed")
    try:
        raise KeyError("add")
    except KeyError as error:
        logged.exc_info = (KeyError, error, error.__traceback__)
    line = LineFormatter("funker-router", as_json=False).format(logged)
    assert line.startswith("funker-router: a call has failed: Traceback (most recent call last)")
    assert line.endswith("KeyError: 'add'")
    assert "\n" not in line


def test_as_json_a_line_has_its_function_and_call_as_fields() -> None:
    line = LineFormatter("funker-router", as_json=True).format(
        record("añade", function="add", other="x")
    )
    assert "añade" in line
    assert json.loads(line) == {
        "time": "1970-01-01T00:00:00Z",
        "process": "funker-router",
        "level": "info",
        "function": "add",
        "text": "añade",
    }
