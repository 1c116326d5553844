"""Successful calls: arguments, results, and isolation between calls."""

from __future__ import annotations

import os
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

import pytest

from funker.protocol import errors
from funker.protocol.messages import JSON, MAX_BODY
from tests.backend_cases import local, on_backends, swarm


@pytest.mark.parametrize(
    "value",
    [
        None,
        True,
        0,
        -1.5,
        "",
        "grüße, 世界 \x00",
        [],
        {},
        {"deep": [{"list": [1, None, "x"]}]},
        10**30,
        "a" * 100_000,
    ],
)
def test_a_json_value_survives_a_round_trip(function, value) -> None:
    assert function(act="answer", value=value) == value


@pytest.mark.parametrize("body", [b"\x00\xff", os.urandom(100_000), b"{}"])
def test_bytes_survive_a_round_trip(function, body: bytes) -> None:
    assert function(body) == body


def test_a_call_without_a_body_has_no_arguments(function) -> None:
    assert function.send(b"", JSON) == {}


def test_a_body_at_the_size_limit_survives_a_round_trip(function) -> None:
    body = os.urandom(MAX_BODY)

    assert function(body) == body


def test_a_result_at_the_size_limit_is_returned(function) -> None:
    assert len(function(act="bytes", count=MAX_BODY)) == MAX_BODY


@on_backends(
    ["isolation"],
    [
        local("container", marks=[pytest.mark.promise("isolation")]),
        local("process"),
        swarm("container", marks=[pytest.mark.promise("isolation")]),
        swarm("process"),
    ],
)
def test_globals_files_and_variables_of_a_call_do_not_leak_into_the_next(
    platform, isolation: str
) -> None:
    function = platform.deploy_new(isolation=isolation)
    for word in ("one", "two"):
        assert function(act="remember", word=word) == [[word], word]
        assert function(act="variables", names=["CONTRACT_WORD"]) == {"CONTRACT_WORD": None}


def test_concurrent_callers_each_get_their_own_result_or_error(
    function, background: Callable[..., Future[Any]]
) -> None:
    expected = {"abort": errors.FunctionCrashed, "object": errors.FunctionError, "echo": None}
    calls = [
        (act, number, background(function, act=act, number=number))
        for number in range(3)
        for act in expected
    ]

    for act, number, call in calls:
        error = call.exception(timeout=60)
        assert type(error) is (expected[act] or type(None))
        if error is None:
            assert call.result() == {"number": number}
