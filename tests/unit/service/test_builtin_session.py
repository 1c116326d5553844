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
ANSWER = Result(id=ID, replica="here", body=b"3")


class Life:
    """A platform function with two slots and a router, and its clock."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.session = BuiltinFunctionSession(
            "funker.test", replica="here", session=SESSION, slots=2, max_body=100
        )
        assert self.connects() == [ready(), Ping(number=0)]

    def connects(self) -> list[Action]:
        return self.session.connected(self.now)

    def hears(self, message: Message) -> list[Action]:
        return self.session.on_message(message, self.now)

    def ends(self, outcome: Result | Error = ANSWER) -> list[Action]:
        assert outcome.id is not None
        return self.session.on_handler_done(outcome.id, outcome, self.now)

    def waits(self, seconds: float) -> list[Action]:
        """Return the actions while time passes and the router answers each PING, without the
        PINGs."""
        end, actions = self.now + seconds, []
        while (due := self.session.due()) <= end:
            assert due > self.now or not actions, "it doesn't get on"
            self.now = due
            actions += self.session.on_time(self.now)
            self.hears(Pong(number=0, epoch="one", stamp=1))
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
def life() -> Life:
    return Life()


def test_a_call_is_started_answered_and_forgotten(life: Life) -> None:
    call = a_call()
    assert life.hears(call) == [StartHandler(call)]
    assert life.ends() == [ANSWER]
    assert life.hears(Ack(id=ID)) == []
    assert life.waits(OUTCOME_RETENTION_S) == []


def test_the_router_gets_accept_only_for_a_longer_call(life: Life) -> None:
    life.hears(a_call())
    assert life.waits(ACCEPT_DELAY_S) == [Accept(id=ID, replica="here")]
    assert life.waits(OUTCOME_RETENTION_S) == []


def test_a_repeated_call_starts_nothing(life: Life) -> None:
    life.hears(a_call())
    question = a_call(resend=True, body=None)
    assert life.hears(question) == [Accept(id=ID, replica="here")]
    life.ends()
    assert life.hears(question) == [ANSWER]
    assert life.hears(a_call()) == [ANSWER]
    life.hears(Ack(id=ID))
    (error,) = life.hears(question)
    assert isinstance(error, Error)
    assert (error.code, error.retry_safe) == ("replica_lost", False)


def test_the_next_attempt_of_an_acknowledged_call_runs(life: Life) -> None:
    life.hears(a_call())
    life.ends()
    life.hears(Ack(id=ID))
    again = a_call(attempt=2)
    assert life.hears(again) == [StartHandler(again)]


def test_an_unacknowledged_outcome_is_forgotten(life: Life) -> None:
    life.hears(a_call())
    life.ends()
    life.waits(OUTCOME_RETENTION_S)
    (error,) = life.hears(a_call(resend=True))
    assert isinstance(error, Error)
    assert error.code == "replica_lost"


@pytest.mark.parametrize("how", ["another connection", "a router that has restarted"])
def test_a_new_router_gets_the_held_calls_and_their_outcomes(life: Life, how: str) -> None:
    life.hears(Pong(number=0, epoch="one", stamp=7))
    life.hears(a_call())
    life.hears(a_call(OTHER_ID))
    life.ends()
    if how == "another connection":
        life.session.disconnected()
        said = life.connects()
        assert said == [ready(ID, OTHER_ID, link=2, free=1), Ping(number=0, echo=7)]
    else:
        said = life.hears(Pong(number=0, epoch="two", stamp=1))
        assert said == [ready(ID, OTHER_ID, free=1)]
    assert life.hears(a_call(resend=True, body=None)) == [ANSWER]
    assert life.waits(ACCEPT_DELAY_S) == []  # READY has the call


def test_a_call_that_certainly_hasn_t_run_is_busy(life: Life) -> None:
    busy = Busy(id=ID, session=SESSION)
    assert life.hears(a_call(session="0" * 32)) == [busy]
    assert life.hears(a_call(resend=True, body=None)) == [busy]
    for id in ("a" * 32, "b" * 32):
        life.hears(a_call(id))
    assert life.hears(a_call()) == [busy]


def test_messages_for_an_earlier_connection_are_ignored(life: Life) -> None:
    life.connects()
    assert life.hears(a_call(link=1)) == []
    call = a_call(link=2)
    assert life.hears(call) == [StartHandler(call)]


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"function": "funker.other"}, "function_not_found"),
        ({"deadline_ms": 0}, "deadline_exceeded"),
        ({"body": b"x" * 101}, "payload_too_large"),
    ],
)
def test_calls_that_cant_run_are_refused(life: Life, fields: dict[str, Any], code: str) -> None:
    (error,) = life.hears(a_call(**fields))
    assert isinstance(error, Error)
    assert (error.id, error.code, error.retry_safe) == (ID, code, True)


def test_an_answer_that_is_too_large_is_an_error(life: Life) -> None:
    life.hears(a_call())
    (error,) = life.ends(Result(id=ID, body=b"x" * 101))
    assert isinstance(error, Error)
    assert error.code == "payload_too_large"


def test_a_cancelled_call_is_stopped_and_reported(life: Life) -> None:
    life.hears(a_call())
    assert life.hears(Cancel(id=ID)) == [CancelHandler(ID)]
    (said,) = life.ends(Error(id=ID, code="cancelled", message="the caller cancelled it"))
    assert isinstance(said, Error)
    assert (said.code, said.function, said.replica) == ("cancelled", "funker.test", "here")
    assert life.hears(Cancel(id=ID)) == []


def test_a_ping_gets_a_pong(life: Life) -> None:
    (pong,) = life.hears(Ping(number=3))
    assert isinstance(pong, Pong)
    assert (pong.number, pong.session, pong.state) == (3, SESSION, "idle")


def test_a_silent_router_causes_a_reconnect(life: Life) -> None:
    life.now += SILENCE_TIMEOUT_S
    assert life.session.on_time(life.now) == [Redial()]
    assert life.session.due() > life.now


def test_after_close_running_calls_end_and_new_ones_are_refused(life: Life) -> None:
    life.hears(a_call())
    assert life.session.close(life.now) == [bye(ID)]
    assert life.hears(a_call(OTHER_ID)) == [Busy(id=OTHER_ID, session=SESSION)]
    life.hears(Ack(id=SESSION))
    assert life.connects()[:2] == [ready(ID, link=2, free=0), bye(ID)]
    life.hears(Ack(id=SESSION))
    life.ends()
    assert not life.session.is_done
    life.hears(Ack(id=ID))
    assert life.session.is_done


def test_the_wait_for_the_ack_of_a_bye_is_short(life: Life) -> None:
    life.session.close(life.now)
    assert not life.session.is_done
    life.waits(BYE_ACK_TIMEOUT_S)
    assert life.session.is_done
