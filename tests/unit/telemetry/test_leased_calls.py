"""The format of a gateway's report of leased calls."""

from __future__ import annotations

import json
from typing import Any

import pytest

from funker.protocol.errors import ProtocolError
from funker.telemetry.leased_calls import LeasedCall, LeaseReport

CALL = LeasedCall("1d" * 16, 50, 1, 2, "GET", "/größe", 200, 0, 4, {"cpu_us": 5}, "line\n", [])


def report(*calls: LeasedCall) -> LeaseReport:
    return LeaseReport("add", "ann", "add.1", "add:1", [*calls])


@pytest.mark.parametrize(
    "calls", [[], [CALL, CALL._replace(sample=["x=1", "\x00\xff", "image/png", "3", "text/plain"])]]
)
def test_a_report_is_parsed_as_it_was_written(calls: list[LeasedCall]) -> None:
    assert LeaseReport.from_json(report(*calls).to_json()) == report(*calls)


@pytest.mark.parametrize(
    "fields",
    [
        {"id": 1},
        {"status": "200"},
        {"status": True},
        {"run_ms": 1.5},
        {"age_ms": -1},
        {"queue_ms": -1},
        {"run_ms": 2**53},
        {"process": {"cpu_us": "5"}},
        {"process": {"memory": 2**53}},
        {"sample": ["too", "few"]},
        {"sample": ["", "", "", "", None]},
    ],
    ids=str,
)
def test_a_call_with_an_invalid_field_is_a_protocol_error(fields: dict[str, Any]) -> None:
    with pytest.raises(ProtocolError, match="invalid fields"):
        LeaseReport.from_json(json.dumps(report(CALL, CALL._replace(**fields))).encode())


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\xff",
        b"null",
        b"[]",
        b'["add", []]',
        b'["add", "", "", "", null]',
        b'["add", "", "", "", [1]]',
        b'["add", "", "", "", [[]]]',
        pytest.param(b"[" * 100_000, id="deeply nested"),
    ],
)
def test_a_body_that_is_not_a_report_is_a_protocol_error(body: bytes) -> None:
    with pytest.raises(ProtocolError, match="SERVED"):
        LeaseReport.from_json(body)
