"""Each failing call raises the right type of error, and the next call succeeds."""

from __future__ import annotations

import secrets
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

import pytest

from funker.protocol import errors
from funker.protocol.messages import BYTES, JSON, MAX_BODY, Call, Error
from tests.contract.conftest import function_on_both_backends
from tests.waiting import WAIT_TIMEOUT_S, result_of


@function_on_both_backends
def test_an_exception_is_reported_with_traceback_output_and_replica(function) -> None:
    with function.raises_and_recovers(errors.FunctionError) as caught:
        function(act="raise", mark="looking")

    error = caught.value
    assert error.message == "LookupError: nothing is there"
    assert error.exception_type == "LookupError"
    assert 'raise LookupError("nothing is there")' in error.traceback
    assert "handler.py" in error.traceback
    assert "funker_runtime" not in error.traceback
    assert error.output_tail == "looking\n"
    assert error.replica.startswith(f"{function.name}.")
    assert not error.retry_safe


def test_the_traceback_has_all_exceptions_of_a_group(function) -> None:
    with function.raises_and_recovers(errors.FunctionError) as caught:
        function(act="group")

    assert caught.value.exception_type == "ExceptionGroup"
    assert "ValueError: one" in caught.value.traceback
    assert "KeyError: 'two'" in caught.value.traceback


@function_on_both_backends
def test_a_process_that_dies_is_a_crash_with_its_last_output(function) -> None:
    with function.raises_and_recovers(errors.FunctionCrashed) as caught:
        function(act="abort")

    assert "was killed by SIGABRT" in caught.value.message
    assert caught.value.output_tail == "abort\n"
    assert caught.value.replica.startswith(f"{function.name}.")
    assert not caught.value.retry_safe


def test_an_unserializable_result_is_a_function_error(function) -> None:
    with function.raises_and_recovers(errors.FunctionError) as caught:
        function(act="object")

    assert caught.value.exception_type == "TypeError"
    assert "return JSON values, str or bytes" in caught.value.message


@pytest.mark.parametrize("body", [b"{", b"\xff", b'"half', b"[" * 100_000])
def test_an_invalid_json_body_is_a_function_error(function, body: bytes) -> None:
    with function.raises_and_recovers(errors.FunctionError) as caught:
        function.send(body, JSON)

    assert "JSON" in caught.value.message


def test_an_unexpected_argument_is_a_function_error(limited_function) -> None:
    with pytest.raises(errors.FunctionError, match="unexpected keyword argument 'nobody'"):
        limited_function(nobody=1)


def test_a_queued_call_fails_at_its_deadline_and_is_safe_to_retry(platform) -> None:
    function = platform.deploy_new(replicas=0)

    with pytest.raises(errors.DeadlineExceeded) as caught:
        result_of(lambda: function(deadline=1))

    assert caught.value.retry_safe


def test_a_caller_cannot_raise_the_function_s_timeout(limited_function) -> None:
    with pytest.raises(errors.FunctionTimeout, match="1 s"):
        limited_function(act="loop", timeout=50)


@function_on_both_backends
def test_a_running_call_can_be_cancelled(function, background: Callable[..., Future[Any]]) -> None:
    cancel = threading.Event()
    with function.raises_and_recovers(errors.Cancelled):
        function.until(busy=0)
        call = background(function, act="loop", cancel=cancel)
        function.until(busy=1)
        cancel.set()
        raise call.exception(timeout=WAIT_TIMEOUT_S) or AssertionError("the call wasn't cancelled")

    function.until(busy=0)


def test_a_queued_call_that_is_cancelled_never_runs(
    platform, background: Callable[..., Future[Any]]
) -> None:
    function = platform.deploy_new()
    cancel = threading.Event()
    first = background(function, act="sleep", seconds=5)
    function.until(busy=1)
    second = background(function, mark="never", cancel=cancel)
    function.until(queued=1)
    cancel.set()

    assert isinstance(second.exception(timeout=WAIT_TIMEOUT_S), errors.Cancelled)
    assert first.result(timeout=WAIT_TIMEOUT_S) == {"seconds": 5}
    function.assert_serves()
    assert "never" not in [line.text for line in platform.backend.logs(function.name)]


def test_the_client_rejects_a_body_over_the_size_limit(function) -> None:
    with function.raises_and_recovers(errors.PayloadTooLarge) as caught:
        function(bytes(MAX_BODY + 1))

    assert caught.value.retry_safe
    assert not caught.value.replica


def test_an_oversized_body_that_bypasses_the_client_s_check_is_refused(function) -> None:
    outcome = function.platform.transport.run(
        Call(
            id=secrets.token_hex(16),
            function=function.name,
            deadline_ms=60_000,
            content_type=BYTES,
            body=bytes(MAX_BODY + 1),
        )
    )

    assert isinstance(outcome, Error)
    assert (outcome.code, outcome.retry_safe) == ("payload_too_large", True)
    function.assert_serves()


def test_a_result_over_the_size_limit_is_an_error(function) -> None:
    with function.raises_and_recovers(errors.PayloadTooLarge) as caught:
        function(act="bytes", count=MAX_BODY + 1)

    assert not caught.value.retry_safe


def test_a_function_s_max_body_limits_arguments_and_results(limited_function) -> None:
    assert limited_function(bytes(1000)) == bytes(1000)
    with pytest.raises(errors.PayloadTooLarge, match="1024"):
        limited_function(bytes(2000))
    with pytest.raises(errors.PayloadTooLarge, match="1024"):
        limited_function(act="bytes", count=2000)


def test_an_error_keeps_only_the_tail_of_very_long_output(function) -> None:
    with function.raises_and_recovers(errors.FunctionError) as caught:
        function(act="raise", mark="é" * 100_000 + "the end")

    assert caught.value.output_tail.endswith("the end\n")
    assert len(caught.value.output_tail.encode()) < 100_000


@function_on_both_backends
def test_an_unknown_function_is_not_found_and_the_nearest_is_suggested(function) -> None:
    platform = function.platform
    unknown = function.name.replace("acts", "act")

    with pytest.raises(errors.FunctionNotFound) as caught:
        platform.backend.find(unknown)
    assert caught.value.hint == f"Did you mean {function.name}?"

    with pytest.raises(errors.FunctionNotFound, match=unknown) as caught:
        result_of(lambda: platform.function(unknown)(deadline=2))
    assert caught.value.retry_safe
    function.assert_serves()
