"""Successful calls: arguments, results, callers, and how often a call runs."""

from __future__ import annotations

import json
import secrets

import pytest

from funker.protocol.messages import (
    BYTES,
    JSON,
    TEXT,
    Accept,
    Ack,
    Busy,
    Error,
    Pong,
    Result,
    media_type,
)
from tests.conformance.peers import Connect, StartReplica
from tests.conformance.replica import Replica
from tests.conformance.runtimes import Runtime
from tests.conformance.wire import Caller, new_call
from tests.ports import free_port

MIB = 1024 * 1024


def test_a_call_gets_accept_and_result_and_its_ack_frees_the_replica(
    replica: Replica, caller: Caller, runtime: Runtime
) -> None:
    before = caller.wait_for_state("idle")
    call = caller.call("echo", n=[1, 2.5, None, "ü"])
    assert caller.receive(Accept, Result) == Accept(id=call.id, replica="act.1")
    outcome = caller.outcome(call)
    assert isinstance(outcome, Result)
    assert json.loads(outcome.body or b"") == {"n": [1, 2.5, None, "ü"]}
    assert outcome.replica == "act.1"
    assert set(outcome.times) >= {"run"}
    if runtime.has_typed_results:
        assert media_type(outcome.content_type) == JSON
    if runtime.is_single_use:
        assert replica.wait_for_exit() == 0
    else:
        assert caller.wait_for_state("idle").session == before.session


@pytest.mark.parametrize(
    ("do", "arguments", "content_type", "body"),
    [
        ("text", {"text": "grüße"}, TEXT, "grüße".encode()),
        ("text", {"text": ""}, TEXT, b""),
        ("bytes", {"count": 3}, BYTES, b"xxx"),
        ("null", {}, JSON, b"null"),
    ],
)
def test_results_are_json_text_or_bytes(
    caller: Caller,
    runtime: Runtime,
    do: str,
    arguments: dict[str, object],
    content_type: str,
    body: bytes,
) -> None:
    outcome = caller.outcome(caller.call(do, **arguments))
    assert isinstance(outcome, Result)
    if runtime.has_typed_results:
        assert (outcome.content_type, outcome.body) == (content_type, body)
    else:
        assert (outcome.body or b"") == body


@pytest.mark.parametrize(
    ("content_type", "body"),
    [
        (BYTES, b"\x00\xff\r\n"),
        (BYTES, b""),
        ("Text/Plain; charset=utf-8", "grüße".encode()),
        ("image/png", b"{}"),
    ],
)
def test_other_bodies_than_json_reach_the_handler_unchanged(
    caller: Caller, content_type: str, body: bytes
) -> None:
    outcome = caller.outcome(caller.call(_content_type=content_type, _body=body))
    assert isinstance(outcome, Result), outcome
    assert (outcome.body or b"") == body


def test_an_empty_json_body_is_an_empty_object(caller: Caller) -> None:
    outcome = caller.outcome(
        caller.call(_body=b"", _content_type="Application/JSON; charset=utf-8")
    )
    assert isinstance(outcome, Result)
    assert json.loads(outcome.body or b"") == {}


def test_invalid_json_is_an_error_of_the_function(caller: Caller) -> None:
    error = caller.outcome(caller.call(_body=b"{no"))
    assert isinstance(error, Error)
    assert error.code == "function_error"


def test_a_body_and_a_result_of_64_mib_arrive_unchanged(
    start_replica: StartReplica, connect: Connect
) -> None:
    listen = f"tcp://127.0.0.1:{free_port()}"
    caller = connect(start_replica(FUNKER_LISTEN=listen, FUNKER_MAX_BODY=str(64 * MIB)))
    body = secrets.token_bytes(MIB) * 64
    outcome = caller.outcome(caller.call(_content_type=BYTES, _body=body))
    assert isinstance(outcome, Result), outcome
    assert (outcome.body == body) is True  # without 64 MiB in the report


def test_bodies_above_the_limit_are_refused(start_replica: StartReplica, connect: Connect) -> None:
    replica = start_replica(FUNKER_MAX_BODY="1000")
    caller = connect(replica)
    refused = caller.outcome(caller.call(_body=b"x" * 1001, _content_type=BYTES), ack=False)
    assert isinstance(refused, Error)
    assert (refused.code, refused.retry_safe) == ("payload_too_large", True)
    assert replica.actions_run() == []
    error = caller.outcome(caller.call("bytes", count=1001))
    assert isinstance(error, Error)
    assert (error.code, error.retry_safe) == ("payload_too_large", False)


def test_a_replica_reports_its_names_and_refuses_stale_misdirected_and_expired_calls(
    start_replica: StartReplica, connect: Connect
) -> None:
    replica = start_replica(FUNKER_FUNCTION="shop_act", FUNKER_ALIASES="deed, do")
    replica.function = "shop_act"
    caller = connect(replica)
    pong = caller.wait_for_state("idle")
    assert (pong.function, pong.replica, pong.protocol) == ("shop_act", "act.1", 1)
    assert tuple(pong.names) == ("shop_act", "act", "deed", "do")

    stale = new_call("act", secrets.token_hex(16), body=b"{}")
    caller.send(stale)
    assert caller.receive(Busy, Error) == Busy(id=stale.id, session=pong.session)
    other = new_call("multiply", pong.session, body=b"{}")
    caller.send(other)
    refused = caller.receive(Busy, Error)
    assert (refused.id, refused.code, refused.retry_safe) == (other.id, "function_not_found", True)
    late = new_call("act", pong.session, body=b"{}", deadline_ms=0)
    caller.send(late)
    refused = caller.receive(Busy, Error)
    assert (refused.id, refused.code, refused.retry_safe) == (late.id, "deadline_exceeded", True)
    resent = new_call("act", pong.session, resend=True)
    caller.send(resent)
    assert caller.receive(Busy, Error) == Busy(id=resent.id, session=pong.session)
    assert caller.wait_for_state("idle").session == pong.session
    assert replica.actions_run() == []
    call = new_call("deed", pong.session, body=b'{"do": "null"}')
    caller.send(call)
    assert isinstance(caller.outcome(call), Result)


def test_a_resent_call_gets_the_same_replies_and_does_not_run_again(
    replica: Replica, caller: Caller, connect: Connect, runtime: Runtime
) -> None:
    gate = replica.directory / "go"
    call = caller.call("wait", file=str(gate))
    caller.receive(Accept)
    caller.send(call.replace(resend=True))
    assert caller.receive(Accept).id == call.id
    caller.send(call.replace(resend=True, body=None))
    assert caller.receive(Accept).id == call.id
    gate.touch()
    outcome = caller.outcome(call, ack=False)
    caller.send(call.replace(resend=True, body=None))
    assert caller.receive(Result) == outcome
    other = connect(replica)
    other.send(call.replace(resend=True))
    assert other.receive(Result) == outcome
    assert replica.actions_run() == ["wait"]
    other.send(Ack(id=call.id))
    if runtime.is_single_use:
        assert replica.wait_for_exit() == 0
    else:
        other.ping()
        other.send(call.replace(resend=True, body=None))
        # Acknowledged, so only the id is left. BUSY would mean that the call hasn't run.
        error = other.receive(Busy, Result, Error)
        assert (error.kind, error.code, error.retry_safe) == ("ERROR", "replica_lost", False)


def test_an_outcome_is_held_until_it_is_acknowledged(
    replica: Replica, caller: Caller, runtime: Runtime
) -> None:
    call = caller.call("text", text="kept")
    outcome = caller.outcome(call, ack=False)
    if not runtime.is_single_use:  # another call may run meanwhile
        assert isinstance(caller.outcome(caller.call("null")), Result)
    assert not list(caller.receive_all(Result, within=0.4))
    assert replica.is_running()
    caller.send(call.replace(resend=True))
    assert caller.receive(Result) == outcome
    caller.send(Ack(id=call.id))
    assert replica.wait_for_exit() == 0 if runtime.is_single_use else caller.wait_for_state("idle")


def test_a_busy_replica_sends_busy_to_other_callers(
    start_replica: StartReplica, connect: Connect, runtime: Runtime
) -> None:
    replica = start_replica(FUNKER_SLOTS="1")
    caller, other = connect(replica), connect(replica)
    session = other.wait_for_state("idle").session
    gate = replica.directory / "go"
    call = caller.call("wait", file=str(gate))
    caller.receive(Accept)
    second = new_call(replica.function, session, body=b'{"do": "null"}')
    other.send(second)
    assert other.receive(Busy, Accept) == Busy(id=second.id, session=session)
    assert other.ping().state == "busy"
    gate.touch()
    assert isinstance(caller.outcome(call), Result)
    if runtime.is_single_use:
        assert replica.wait_for_exit() == 0
    else:
        assert isinstance(other.outcome(other.call("null")), Result)
    assert replica.actions_run()[0] == "wait"


def test_the_caller_gets_heartbeats_while_its_call_runs(replica: Replica, caller: Caller) -> None:
    gate = replica.directory / "go"
    call = caller.call("wait", file=str(gate))
    caller.receive(Accept)
    assert caller.receive(Pong).number == 0  # a heartbeat, not the reply to a PING
    gate.touch()
    assert isinstance(caller.outcome(call), Result)
