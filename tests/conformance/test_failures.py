"""Calls that fail: each ends with a typed error, and the replica can take the next call."""

from __future__ import annotations

import time

import pytest

from funker.protocol.messages import Accept, Ack, Cancel, Error, Result
from tests.conformance.peers import Connect, StartReplica
from tests.conformance.replica import Replica
from tests.conformance.runtimes import Runtime
from tests.conformance.wire import Caller, Router, new_call
from tests.processes import is_gone


def assert_fails(caller: Caller | Router, call: object, code: str) -> Error:
    error = caller.outcome(call)  # type: ignore[arg-type]
    assert isinstance(error, Error), error
    assert (error.code, error.retry_safe) == (code, False), error
    assert (error.function, error.replica) == ("act", "act.1")
    return error


def assert_exits_or_serves_next_call(replica: Replica, caller: Caller) -> None:
    """After an error, as after a result, the replica exits with 0 or takes the next call."""
    if replica.runtime.is_single_use:
        assert replica.wait_for_exit() == 0
    else:
        assert isinstance(caller.outcome(caller.call("null")), Result)


def test_the_caller_gets_an_exception_with_its_stack(
    replica: Replica, caller: Caller, runtime: Runtime
) -> None:
    error = assert_fails(caller, caller.call("raise"), "function_error")
    assert "nothing is there" in error.message + error.output_tail
    if runtime.has_exceptions:
        assert error.exception_type
        assert error.exception_type in error.traceback
        assert "handler" in error.traceback
        assert "funker_runtime" not in error.traceback
    assert not error.permanent
    assert_exits_or_serves_next_call(replica, caller)


def test_a_result_that_cannot_be_serialized_is_a_permanent_error(
    replica: Replica, caller: Caller, runtime: Runtime
) -> None:
    if not runtime.has_typed_results:
        pytest.skip("a program's output can always be sent")
    error = assert_fails(caller, caller.call("nan"), "function_error")
    assert "can't be sent" in error.message
    assert error.permanent
    assert_exits_or_serves_next_call(replica, caller)


def test_a_handler_that_exits_is_reported_with_its_status_and_last_output(
    replica: Replica, caller: Caller, runtime: Runtime
) -> None:
    error = assert_fails(caller, caller.call("exit", status=3), runtime.exit_error_code)
    assert "exited with status 3" in error.message
    assert "about to leave" in error.output_tail
    assert_exits_or_serves_next_call(replica, caller)


def test_exiting_with_status_0_without_a_result_is_a_crash(
    caller: Caller, runtime: Runtime
) -> None:
    if not runtime.early_exit_is_a_crash:
        pytest.skip("for a program, that is an empty result")
    error = assert_fails(caller, caller.call("exit", status=0), "function_crashed")
    assert "exited with status 0" in error.message


def test_a_crash_is_reported_with_the_end_of_the_output(replica: Replica, caller: Caller) -> None:
    error = assert_fails(caller, caller.call("abort"), "function_crashed")
    assert "was killed by SIGABRT" in error.message
    assert "on stderr" in error.output_tail
    assert_exits_or_serves_next_call(replica, caller)


@pytest.mark.parametrize("do", ["loop", "sleep"])
def test_a_call_that_takes_too_long_is_killed(replica: Replica, caller: Caller, do: str) -> None:
    call = caller.call(do, seconds=60, _timeout_ms=300)
    caller.receive(Accept)
    error = assert_fails(caller, call, "function_timeout")
    assert "0.3 s" in error.message
    assert_exits_or_serves_next_call(replica, caller)


def test_the_function_s_own_timeout_applies_if_it_is_shorter(
    start_replica: StartReplica, connect: Connect
) -> None:
    caller = connect(start_replica(FUNKER_TIMEOUT="200ms"))
    error = assert_fails(
        caller, caller.call("sleep", seconds=60, _timeout_ms=60_000), "function_timeout"
    )
    assert "0.2 s" in error.message


def test_the_caller_s_deadline_ends_a_running_call(replica: Replica, caller: Caller) -> None:
    assert_fails(caller, caller.call("sleep", seconds=60, _deadline_ms=300), "deadline_exceeded")
    assert_exits_or_serves_next_call(replica, caller)


def test_cancel_stops_the_call_and_what_it_started(replica: Replica, caller: Caller) -> None:
    call = caller.call("child", hang=True)
    child = int(replica.wait_for_report("child"))
    caller.send(Cancel(id="0" * 32))  # another caller's, so this changes nothing
    caller.send(call.replace(resend=True))
    caller.receive(Accept)
    caller.send(Cancel(id=call.id))
    assert_fails(caller, call, "cancelled")
    assert not replica.runtime.kills_child_processes or is_gone(child)
    assert_exits_or_serves_next_call(replica, caller)


def test_a_caller_that_disconnects_cancels_its_call(replica: Replica, connect: Connect) -> None:
    caller, other = connect(replica), connect(replica)
    caller.call("child", hang=True)
    child = int(replica.wait_for_report("child"))
    began = time.monotonic()
    caller.close()
    if replica.runtime.kills_child_processes:
        assert is_gone(child)  # the call's timeout is longer than this waits
        assert time.monotonic() - began > 1  # the caller might have come back
    assert_exits_or_serves_next_call(replica, other)


def test_a_caller_that_reconnects_in_time_gets_its_result(
    replica: Replica, connect: Connect
) -> None:
    gate = replica.directory / "go"
    caller = connect(replica)
    call = caller.call("wait", file=str(gate))
    caller.receive(Accept)
    caller.close()
    again = connect(replica)
    again.send(call.replace(resend=True, body=None))
    assert again.receive(Accept).id == call.id
    gate.touch()
    assert isinstance(again.outcome(call), Result)


def test_processes_left_by_a_call_end_with_the_call(replica: Replica, caller: Caller) -> None:
    outcome = caller.outcome(caller.call("child"))
    assert isinstance(outcome, Result), outcome
    assert not replica.runtime.kills_child_processes or is_gone(int(outcome.body or b""))
    assert_exits_or_serves_next_call(replica, caller)


@pytest.mark.parametrize("kind", ["broken", "absent"])
def test_callers_get_init_failed_if_the_handler_cannot_be_loaded(
    start_replica: StartReplica, connect: Connect, runtime: Runtime, kind: str
) -> None:
    replica = start_replica(**{runtime.handler_variable: getattr(runtime, kind)})
    caller = connect(replica)
    pong = caller.wait_for_state("failed")
    assert pong.message
    call = new_call(replica.function, pong.session, body=b"{}")
    caller.send(call)
    error = caller.receive(Error)
    assert (error.id, error.code, error.retry_safe) == (call.id, "init_failed", True)
    assert error.message == pong.message
    if kind == "broken" and runtime.has_exceptions:
        assert "no luck today" in error.message
        assert "no luck today" in error.traceback
    caller.send(Ack(id=pong.session, wait_ms=0))
    assert replica.wait_for_exit() == 1


def test_an_invalid_environment_variable_is_reported_to_callers(
    start_replica: StartReplica, connect: Connect
) -> None:
    replica = start_replica(FUNKER_TIMEOUT="soon")
    caller = connect(replica)
    pong = caller.wait_for_state("failed")
    assert "FUNKER_TIMEOUT" in pong.message
    assert "soon" in pong.message
    replica.signal()
    assert replica.wait_for_exit() == 1
