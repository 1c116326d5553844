"""The router forwards streamed results and request bodies, and doesn't retry their calls."""

from __future__ import annotations

import pytest

from funker.protocol.messages import Accept, Cancel, Error, Message, More, Part, Result
from funker.protocol.retry_policy import CallPolicy
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.state.liveness import LOST_AFTER_S, SWEEP_INTERVAL_S
from tests.unit.router.core.desk import (
    ANN,
    BOB,
    DEADLINE_S,
    ID,
    ONE,
    TWO,
    Desk,
    answered,
    asked,
    errors,
    handed,
    queued,
    sent,
)

RAISED = Error(id=ID, code="function_error", message="ValueError: no")


def part(at: int = 0, body: bytes = b"abc", **fields: object) -> Part:
    return Part(id=ID, at=at, body=body, **fields)


def streaming(**fields: object) -> Desk:
    """Part of the answer has been passed on."""
    desk = sent(TWO, stream=100, **fields)
    assert desk.hears(ONE, part()) == [(ANN, part())]
    assert desk.phase() == "running"
    return desk


def test_parts_and_room_for_more_are_passed_on_both_ways() -> None:
    desk = streaming()
    assert desk.hears(ONE, part(3)) == [(ANN, part(3))]
    more = More(id=ID, seen=3, room=200)
    assert desk.hears(ANN, more) == [(ONE, more)]
    result = Result(id=ID, end=6)
    assert desk.hears(ONE, result) == [(ANN, result)]
    assert desk.hears(ONE, part(3)) == [(ANN, part(3))], "its replica was asked again"


@pytest.mark.parametrize("message", [part(), More(id=ID, room=9)])
def test_parts_from_strangers_are_dropped(message: Message) -> None:
    desk = streaming()
    assert desk.hears(TWO, message) == []
    assert desk.hears(BOB, message) == []
    assert queued().hears(ANN, message) == [], "no replica has it"
    assert Desk().hears(ANN, message) == []


def test_the_deadline_ends_with_the_first_part() -> None:
    desk = streaming()
    assert desk.lives(3 * DEADLINE_S, ANN, pings=[ONE]) == []
    assert desk.phase() == "running"


@pytest.mark.parametrize("idempotent", [True, False])
def test_a_call_of_which_a_part_was_passed_on_isn_t_tried_again(idempotent: bool) -> None:
    policy = CallPolicy(idempotent=True, retries=3, backoff=0.01)
    told = Catalogue({"add": ()}, policies={"add": policy})
    for failure in ("error", "lost"):
        desk = Desk()
        desk.sees(told)
        desk.attach()
        desk.called(stream=100, idempotent=idempotent)
        assert handed(desk.joins()) == [(ONE, ID)]
        desk.joins(TWO)
        desk.hears(ONE, part())
        if failure == "error":
            assert desk.hears(ONE, RAISED) == [(ANN, RAISED)]
        else:
            ended = desk.lives(LOST_AFTER_S + SWEEP_INTERVAL_S, ANN, pings=[TWO])
            assert errors(ended) == [(ANN, "replica_lost", False)]


def test_a_cancelled_stream_ends_without_the_replicas_word() -> None:
    desk = streaming()
    assert desk.hears(ANN, Cancel(id=ID)) == [(ONE, Cancel(id=ID))]
    desk.hears(ONE, part(3))
    assert (ANN, "cancelled", False) in errors(desk.lives(2, ANN, pings=[ONE]))


def test_another_router_asks_the_replica_and_starts_no_second_run() -> None:
    desk = Desk(old=False)
    desk.attach()
    desk.joins(TWO)
    again = {"resend": True, "accepted_by": "add.one", "seen": 3, "idempotent": True}
    assert handed(desk.called(stream=100, **again)) == []
    assert asked(desk.joins(ONE, held=(ID,), free=0)) == [(ONE, ID)]
    assert desk.hears(ONE, Accept(id=ID)) == [(ANN, Accept(id=ID))]
    assert desk.hears(ONE, part()) == [(ANN, part())]


# Bodies


def test_a_replica_that_takes_a_body_in_parts_has_the_call_for_good() -> None:
    desk = queued(upload=True, body=b"", idempotent=True)
    assert handed(desk.joins(parts=True)) == [(ONE, ID)]
    desk.joins(TWO, parts=True)
    more = More(id=ID, room=9)
    assert desk.hears(ONE, more) == [(ANN, more)]
    assert desk.phase() == "running"
    assert desk.hears(ANN, part(last=True)) == [(ONE, part(last=True))]
    ended = desk.lives(LOST_AFTER_S + SWEEP_INTERVAL_S, ANN, pings=[TWO])
    assert errors(ended) == [(ANN, "replica_lost", False)]


def test_a_replica_of_an_earlier_release_gets_no_body_in_parts() -> None:
    desk = queued(upload=True, body=b"")
    assert errors(desk.joins()) == [(ANN, "payload_too_large", True)]
    assert handed(desk.joins(TWO, parts=True)) == []


def test_an_answer_that_was_given_may_be_asked_for_again() -> None:
    desk = answered(stream=100)
    assert asked(desk.called(resend=True, stream=100, seen=3)) == [(ONE, ID)]
