"""Edge cases of message loss in streamed results and uploads."""

from __future__ import annotations

from funker.client.transport.router_session import (
    FAILOVER_DELAY_S,
    STREAM_RECONNECT_TIMEOUT_S,
    Action,
    CancelRequested,
    EndCall,
)
from funker.protocol.call_ledger import OUTCOME_RETENTION_S
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.heartbeat import SILENCE_TIMEOUT_S, Disconnected
from funker.protocol.messages import (
    Ack,
    Bye,
    Call,
    Cancel,
    Error,
    More,
    Part,
    Pong,
    Result,
    decode,
    encode,
)
from funker_runtime.events import FeedBody
from tests.unit.client.transport.test_router_session import Caller, sent
from tests.unit.router.core.desk import (
    ANN,
    BEFORE,
    ID,
    ONE,
    TWO,
    errors,
    handed,
    recovering,
    running,
)
from tests.unit.runtime.test_replica import ReplicaHarness
from tests.unit.runtime.test_replica import a_call as to_replica

PART = Part(id=ID, replica="add.one", body=b"12345")


def _ends(actions: list[Action]) -> list[str]:
    outcomes = [action.outcome for action in actions if isinstance(action, EndCall)]
    return [one.code for one in outcomes if isinstance(one, Error)]


def _with_parts() -> Caller:
    """A caller with a router that supports streams."""
    caller = Caller()
    caller.hears(Pong(number=caller.pings, epoch="one", stamp=200, parts=True))
    return caller


# The caller


def test_an_answer_that_begins_after_the_router_s_bye_ends_without_another_router() -> None:
    caller = _with_parts()
    caller.submits(stream=100)
    caller.hears(Bye(replica="", session="one"))
    caller.hears(PART)  # the router still passes answers on for 0.3 s
    caller.sees(Disconnected())
    assert _ends(caller.waits(STREAM_RECONNECT_TIMEOUT_S + 70)) == ["router_unavailable"]


def test_an_upload_that_begins_after_the_router_s_bye_ends_too() -> None:
    caller = _with_parts()
    caller.submits(upload=True, body=b"")
    caller.hears(Bye(replica="", session="one"))
    caller.hears(More(id=ID, room=100))
    caller.sees(Disconnected())
    assert _ends(caller.waits(STREAM_RECONNECT_TIMEOUT_S + 70)) == ["router_unavailable"]


def test_a_replica_that_continues_an_abandoned_call_gets_another_cancel() -> None:
    caller = _with_parts()
    caller.submits(stream=100)
    caller.hears(PART)
    caller.sees(Disconnected())
    caller.sees(CancelRequested(ID))  # this message is lost
    assert _ends(caller.waits(1)) == ["cancelled"]
    caller.connects()
    caller.pong()
    assert Cancel(id=ID) in sent(caller.hears(Part(id=ID, at=5, body=b"678")))


def test_a_stream_ends_at_once_at_an_older_router() -> None:
    caller = _with_parts()
    caller.submits(stream=100)
    caller.sees(Disconnected())
    caller.now += 3
    caller.connects()
    caller.pong("older")  # a router without streams
    caller.waits(0.1)
    # The replica began under the first router. Its PARTs were lost at the second.
    said = caller.hears(Result(id=ID, end=5, replica="add.one", body=b""))
    assert _ends(said) == ["router_unavailable"]


def test_a_call_repeated_after_a_silence_is_valid() -> None:
    caller = Caller()
    caller.submits()
    caller.connects()
    caller.pong("two")  # the call goes there 2 s after the first router's last PONG
    caller.waits(SILENCE_TIMEOUT_S)  # the second router is silent since its first PONG
    caller.connects()
    said = [*caller.pong("three"), *caller.waits(FAILOVER_DELAY_S)]
    (again,) = [m for m in sent(said) if isinstance(m, Call)]
    assert decode(encode(again)) == again


# The router


def test_a_result_after_a_gap_is_lost_with_its_replica() -> None:
    desk = running(stream=100)
    desk.hears(ONE, PART)  # lost, because the caller's connection has just broken
    result = Result(id=ID, replica="add.one", end=5, body=b"")
    assert desk.hears(ONE, result) == [(ANN, result)]
    again = More(id=ID, room=100, again=True)
    assert desk.hears(ANN, again) == [(ONE, again)]  # the replica is killed before this arrives
    said = desk.lives(20, ANN)
    assert errors(said) == [(ANN, "replica_lost", False)]
    desk.hears(ANN, Ack(id=ID))
    assert desk.phase() is None


def test_a_gap_after_the_loss_of_the_replica_ends_the_call() -> None:
    desk = running(stream=100)
    desk.hears(ONE, PART)
    desk.hears(ONE, Result(id=ID, replica="add.one", end=5, body=b""))
    said = desk.lives(20, ANN)
    said += desk.hears(ANN, More(id=ID, room=100, again=True))
    assert {code for _, code, _ in errors(said)} == {"replica_lost"}


def test_a_call_isnt_restarted_after_its_first_part() -> None:
    desk = recovering(idempotent=True, stream=100)
    desk.joins(ONE)  # the call still waits for a worker, so READY doesn't list it
    assert (ANN, PART) in desk.hears(ONE, PART)
    desk.joins(TWO)
    said = desk.lives(20, ANN, pings=[TWO])
    assert handed(said) == []
    assert errors(said) == [(ANN, "replica_lost", False)]


def test_a_call_isnt_restarted_if_another_router_delivered_a_part() -> None:
    desk = running(idempotent=True, stream=100)
    # Both were with another router, and the caller comes back first.
    desk.called(resend=True, routers=BEFORE | {"one": 1}, idempotent=True, stream=100, seen=5,
                accepted_by="add.one", deadline_ms=7 * 86400_000)  # fmt: skip
    desk.joins(TWO)
    said = desk.lives(20, ANN, pings=[TWO])
    assert handed(said) == []
    assert errors(said) == [(ANN, "replica_lost", False)]


def test_a_call_under_way_has_no_deadline_at_the_router_it_returns_to() -> None:
    desk = running(stream=100)
    desk.called(resend=True, routers=BEFORE | {"one": 1}, stream=100, seen=5,
                accepted_by="add.one", deadline_ms=7 * 86400_000)  # fmt: skip
    assert errors(desk.lives(70, ANN, pings=[ONE])) == []


def test_an_unacknowledged_stream_is_forgotten_with_its_replica() -> None:
    desk = running(stream=100)
    desk.hears(ONE, PART)
    desk.hears(ONE, Result(id=ID, replica="add.one", end=5, body=b""))
    desk.lives(OUTCOME_RETENTION_S + 30, ANN, pings=[ONE])
    assert desk.phase() is None


# The replica


def test_one_gap_in_a_body_is_asked_for_once() -> None:
    harness = ReplicaHarness(call=to_replica(upload=True, body=b""))
    harness.receive(harness.call)
    asked = 0
    for at in range(10, 1010, 10):  # the first ten bytes are lost
        asked += len(harness.receive(Part(id=ID, at=at, body=b"0123456789")))
    assert asked == 1


def test_a_replica_accepts_no_more_of_a_body_than_it_has_room_for() -> None:
    harness = ReplicaHarness(call=to_replica(upload=True, body=b""))
    harness.receive(harness.call)
    taken = 0
    for n in range(64):
        said = harness.receive(Part(id=ID, at=n * 65536, body=bytes(65536)))
        taken += sum(len(a.data) for a in said if isinstance(a, FeedBody))
    assert taken <= WINDOW_BYTES + 65536
