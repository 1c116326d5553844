"""How a built-in function's session handles calls, including during router failures."""

from __future__ import annotations

from typing import Any

import pytest

from funker.protocol.heartbeat import (
    ACCEPT_DELAY_S,
    BYE_ACK_TIMEOUT_S,
    OUTCOME_RETENTION_S,
    SILENCE_TIMEOUT_S,
)
from funker.protocol.messages import (
    Accept,
    Ack,
    Busy,
    Bye,
    Call,
    Cancel,
    Error,
    Message,
    Ping,
    Pong,
    Ready,
    Result,
)
from funker.service.builtin_session import (
    Action,
    BuiltinFunctionSession,
    CancelHandler,
    Redial,
    StartHandler,
)

SESSION = "5e55" * 8
ID, OTHER_ID = "1d" * 16, "0d" * 16
RESULT = Result(id=ID, replica="here", body=b"3")


class SessionHarness:
    """A platform function with two slots and a router, and its clock."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.session = BuiltinFunctionSession(
            "funker.test", replica="here", session=SESSION, slots=2, max_body=100
        )
        assert self.connect() == [ready(), Ping(number=0)]

    def connect(self) -> list[Action]:
        return self.session.connected(self.now)

    def receive(self, message: Message) -> list[Action]:
        return self.session.on_message(message, self.now)

    def finish_call(self, outcome: Result | Error = RESULT) -> list[Action]:
        assert outcome.id is not None
        return self.session.on_handler_done(outcome.id, outcome, self.now)

    def advance(self, seconds: float) -> list[Action]:
        """Let time pass while the router replies to each PING. Return all other actions."""
        end, actions = self.now + seconds, []
        while (due := self.session.due()) <= end:
            assert due > self.now or not actions, "the timer busy-loops"
            self.now = due
            actions += self.session.on_time(self.now)
            self.receive(Pong(number=0, epoch="one", stamp=1))
        self.now = end
        return [action for action in actions if not isinstance(action, Ping)]


def a_call(id: str = ID, **fields) -> Call:
    return Call(**{"id": id, "function": "funker.test", "session": SESSION, "body": b"{}"} | fields)


def ready(*held: str, link: int = 1, free: int = 2) -> Ready:
    return Ready(
        function="funker.test",
        replica="here",
        session=SESSION,
        link=link,
        slots=2,
        free=free,
        max_body=100,
        held=held,
        many_acks=True,
    )


def bye(*held: str) -> Bye:
    return Bye(replica="here", session=SESSION, held=held)


@pytest.fixture
def function() -> SessionHarness:
    return SessionHarness()


def test_a_call_is_started_completed_and_forgotten(function: SessionHarness) -> None:
    call = a_call()
    assert function.receive(call) == [StartHandler(call)]
    assert function.finish_call() == [RESULT]
    assert function.receive(Ack(id=ID)) == []
    assert function.advance(OUTCOME_RETENTION_S) == []


def test_the_router_gets_accept_only_for_a_longer_call(function: SessionHarness) -> None:
    function.receive(a_call())
    assert function.advance(ACCEPT_DELAY_S) == [Accept(id=ID, replica="here")]
    assert function.advance(OUTCOME_RETENTION_S) == []


def test_a_repeated_call_starts_nothing(function: SessionHarness) -> None:
    function.receive(a_call())
    query = a_call(resend=True, body=None)
    assert function.receive(query) == [Accept(id=ID, replica="here")]
    function.finish_call()
    assert function.receive(query) == [RESULT]
    assert function.receive(a_call()) == [RESULT]
    function.receive(Ack(id=ID))
    (error,) = function.receive(query)
    assert isinstance(error, Error)
    assert (error.code, error.retry_safe) == ("replica_lost", False)


def test_the_next_attempt_of_an_acknowledged_call_runs(function: SessionHarness) -> None:
    function.receive(a_call())
    function.finish_call()
    function.receive(Ack(id=ID))
    again = a_call(attempt=2)
    assert function.receive(again) == [StartHandler(again)]


def test_an_unacknowledged_outcome_is_forgotten(function: SessionHarness) -> None:
    function.receive(a_call())
    function.finish_call()
    function.advance(OUTCOME_RETENTION_S)
    (error,) = function.receive(a_call(resend=True))
    assert isinstance(error, Error)
    assert error.code == "replica_lost"


@pytest.mark.parametrize("how", ["another connection", "a router that has restarted"])
def test_a_new_router_gets_the_held_calls_and_their_outcomes(
    function: SessionHarness, how: str
) -> None:
    function.receive(Pong(number=0, epoch="one", stamp=7))
    function.receive(a_call())
    function.receive(a_call(OTHER_ID))
    function.finish_call()
    if how == "another connection":
        function.session.disconnected()
        actions = function.connect()
        assert actions == [ready(ID, OTHER_ID, link=2, free=1), Ping(number=0, echo=7)]
    else:
        actions = function.receive(Pong(number=0, epoch="two", stamp=1))
        assert actions == [ready(ID, OTHER_ID, free=1)]
    assert function.receive(a_call(resend=True, body=None)) == [RESULT]
    assert function.advance(ACCEPT_DELAY_S) == []  # READY has the call


def test_a_call_that_cannot_start_or_is_unknown_gets_a_busy(function: SessionHarness) -> None:
    busy = Busy(id=ID, session=SESSION)
    assert function.receive(a_call(session="0" * 32)) == [busy]
    assert function.receive(a_call(resend=True, body=None)) == [busy]
    for id in ("a" * 32, "b" * 32):
        function.receive(a_call(id))
    assert function.receive(a_call()) == [busy]


def test_messages_for_an_earlier_connection_are_ignored(function: SessionHarness) -> None:
    function.connect()
    assert function.receive(a_call(link=1)) == []
    call = a_call(link=2)
    assert function.receive(call) == [StartHandler(call)]


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"function": "funker.other"}, "function_not_found"),
        ({"deadline_ms": 0}, "deadline_exceeded"),
        ({"body": b"x" * 101}, "payload_too_large"),
    ],
)
def test_calls_that_cant_run_are_refused(
    function: SessionHarness, fields: dict[str, Any], code: str
) -> None:
    (error,) = function.receive(a_call(**fields))
    assert isinstance(error, Error)
    assert (error.id, error.code, error.retry_safe) == (ID, code, True)


def test_a_result_that_is_too_large_is_an_error(function: SessionHarness) -> None:
    function.receive(a_call())
    (error,) = function.finish_call(Result(id=ID, body=b"x" * 101))
    assert isinstance(error, Error)
    assert error.code == "payload_too_large"


def test_a_cancelled_call_is_stopped_and_reported(function: SessionHarness) -> None:
    function.receive(a_call())
    assert function.receive(Cancel(id=ID)) == [CancelHandler(ID)]
    (error,) = function.finish_call(
        Error(id=ID, code="cancelled", message="the caller cancelled it")
    )
    assert isinstance(error, Error)
    assert (error.code, error.function, error.replica) == ("cancelled", "funker.test", "here")
    assert function.receive(Cancel(id=ID)) == []


def test_a_ping_gets_a_pong(function: SessionHarness) -> None:
    (pong,) = function.receive(Ping(number=3))
    assert isinstance(pong, Pong)
    assert (pong.number, pong.session, pong.state) == (3, SESSION, "idle")


def test_a_silent_router_causes_a_reconnect(function: SessionHarness) -> None:
    function.now += SILENCE_TIMEOUT_S
    assert function.session.on_time(function.now) == [Redial()]
    assert function.session.due() > function.now


def test_after_close_running_calls_end_and_new_ones_are_refused(function: SessionHarness) -> None:
    function.receive(a_call())
    assert function.session.close(function.now) == [bye(ID)]
    assert function.receive(a_call(OTHER_ID)) == [Busy(id=OTHER_ID, session=SESSION)]
    function.receive(Ack(id=SESSION))
    assert function.connect()[:2] == [ready(ID, link=2, free=0), bye(ID)]
    function.receive(Ack(id=SESSION))
    function.finish_call()
    assert not function.session.is_done
    function.receive(Ack(id=ID))
    assert function.session.is_done


def test_the_wait_for_the_ack_of_a_bye_is_short(function: SessionHarness) -> None:
    function.session.close(function.now)
    assert not function.session.is_done
    function.advance(BYE_ACK_TIMEOUT_S)
    assert function.session.is_done


def test_unacknowledged_outcomes_may_be_twice_as_many_as_the_slots(
    function: SessionHarness,
) -> None:
    states = []
    for first in (0, 2):
        ids = [f"{number:032x}" for number in (first, first + 1)]
        assert all(isinstance(function.receive(a_call(id))[0], StartHandler) for id in ids)
        for id in ids:
            assert function.finish_call(Result(id=id)) == [Result(id=id, replica="here")]
        states += [pong.state for pong in function.receive(Ping(number=1))]
    assert states == ["idle", "busy"]
    assert function.receive(a_call()) == [Busy(id=ID, session=SESSION)]


def test_an_unknown_call_is_not_cancelled_and_an_open_session_is_not_done(
    function: SessionHarness,
) -> None:
    assert (function.receive(Cancel(id=ID)), function.session.is_done) == ([], False)


def test_accept_and_the_end_of_the_wait_for_bye_s_ack_are_not_early(
    function: SessionHarness,
) -> None:
    function.receive(a_call())
    assert function.session.due() == function.now + ACCEPT_DELAY_S
    function.finish_call()
    function.receive(Ack(id=ID))
    function.session.close(function.now)
    assert function.session.due() == function.now + BYE_ACK_TIMEOUT_S
    assert function.connect() == [Ping(number=0)], "the next router needn't learn of it"


@pytest.mark.parametrize("loss", ["disconnected", "timed_out"])
def test_nothing_is_sent_or_due_without_a_connection(function: SessionHarness, loss: str) -> None:
    getattr(function.session, loss)()
    assert function.receive(Pong(number=0, epoch="one", known=False)) == []
    assert function.session.due() == float("inf")
