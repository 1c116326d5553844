"""The limits of a caller's session with the router: sizes, waiting times and remembered ACKs."""

from __future__ import annotations

import pytest

from funker.client.transport.router_session import (
    FAILOVER_DELAY_S,
    GRACE_PERIOD_S,
    KEY_HINT,
    NO_ROUTER_HINT,
    CancelRequested,
    EndQuery,
    HandedOff,
    QuerySubmitted,
    Reconnect,
    Reported,
    RouterRecorded,
    SendToRouter,
    Submitted,
    Unsendable,
)
from funker.protocol.heartbeat import Disconnected, HandshakeAborted, Refused
from funker.protocol.messages import Accept, Ack, Busy, Cancel, Part, Query, Result
from tests.unit.client.transport.test_router_session import (
    ID,
    OTHER_ID,
    SessionHarness,
    a_call,
    calls,
    failure,
    outcomes,
    pings,
    sent,
    with_running_call,
)

QUERY = Query(number=7, what="status")
IDS = [f"{number:032x}" for number in range(1100)]


def query_error(actions):
    (error,) = [action.outcome for action in actions if isinstance(action, EndQuery)]
    return error


def acknowledged(actions):
    return [id for ack in sent(actions) if isinstance(ack, Ack) for id in (ack.id, *ack.ids)]


def reattach(caller, epoch="one", **pong):
    return caller.connect() + caller.receive_pong(epoch, known=False, **pong)


# Sizes


@pytest.mark.parametrize(("asked", "limit"), [(0, 2), (3, 3)])
def test_a_result_may_be_as_large_as_the_limit_of_its_call_or_else_of_the_process(asked, limit):
    caller = SessionHarness(max_result_bytes=2)
    for id in (ID, OTHER_ID):
        assert [call.max_answer for call in calls(caller.submit(id, max_answer=asked))] == [limit]
    fitting = Result(id=OTHER_ID, body=bytes(limit))
    assert outcomes(caller.receive(fitting)) == [fitting]
    actions = caller.receive(Result(id=ID, replica="add.1", body=bytes(limit + 1)))
    assert failure(actions) == ("payload_too_large", False)
    assert (outcomes(actions)[0].replica, "FUNKER_MAX_BODY" in outcomes(actions)[0].hint) == (
        "add.1",
        True,
    )


def test_a_body_above_the_router_s_limit_is_refused_with_its_size():
    caller = SessionHarness()
    caller.receive_pong(max_body=2)
    assert calls(caller.submit(OTHER_ID, body=None))
    (error,) = outcomes(caller.submit(body=b"abc"))
    assert error.message == "the body has 3 bytes, and the router takes 2"
    assert "FUNKER_MAX_BODY" in error.hint


@pytest.mark.parametrize("resend", [False, True])
def test_a_call_or_a_query_whose_header_is_too_large_fails_once(resend):
    caller = with_running_call()
    caller.feed(QuerySubmitted(QUERY))
    events = [Unsendable(a_call(resend=resend), "too long"), Unsendable(QUERY, "too long")]
    assert failure(caller.feed(events[0])) == ("payload_too_large", not resend)
    assert not caller.session.idle
    assert query_error(caller.feed(events[1])).code == "payload_too_large"
    assert [caller.feed(event) for event in events] == [[], []]


# Without a router


def test_a_call_with_waits_waits_for_a_router_until_its_deadline():
    caller = SessionHarness(attached=False)
    caller.feed(Submitted(a_call(), waits=True))
    assert (outcomes(caller.advance(59.5)), caller.session.routers) == ([], {})
    assert failure(caller.advance(0.5)) == ("router_unavailable", True)


@pytest.mark.parametrize(
    ("gaps_s", "code"),
    [
        ([0, 0], "router_unavailable"),
        ([0, 2.25, 0], "unauthorized"),
        ([0, 0, 2.5, 0], "router_unavailable"),
        ([0, 0, "connected", 0, 0], "router_unavailable"),
    ],
)
def test_only_three_aborted_handshakes_in_a_row_mean_a_wrong_key(gaps_s, code):
    caller = SessionHarness(attached=False)
    for gap_s in gaps_s:
        if gap_s == "connected":
            caller.connect()
        else:
            caller.advance(gap_s)
            caller.feed(HandshakeAborted())
    caller.submit(deadline_ms=100)
    (error,) = outcomes(caller.advance(0.1))
    assert (error.code, error.hint) == (
        code,
        KEY_HINT if code == "unauthorized" else NO_ROUTER_HINT,
    )


def test_a_refusal_detaches_the_session_and_the_next_call_waits_anew():
    caller = SessionHarness()
    caller.feed(QuerySubmitted(QUERY))
    assert query_error(caller.feed(Refused("unknown key"))).hint == KEY_HINT
    caller.advance(60)
    assert caller.submit() == [Reconnect()]
    assert (outcomes(caller.advance(2.5)), len(outcomes(caller.advance(0.5)))) == ([], 1)


def test_a_connection_after_a_refusal_is_not_dropped_for_the_next_call():
    caller = SessionHarness(attached=False)
    caller.feed(Refused("unknown key"))
    caller.connect()
    assert caller.submit() == []


@pytest.mark.parametrize("loss", ["disconnected", "silent"])
def test_a_call_that_expires_without_a_responding_router_says_so(loss):
    caller = with_running_call(deadline_ms=1000 if loss == "disconnected" else 1500)
    if loss == "disconnected":
        caller.feed(Disconnected())
    caller.advance(1)
    caller.receive(Accept(id=ID, replica="add.1"))
    (error,) = outcomes(caller.advance(0.5 + GRACE_PERIOD_S))
    assert (error.code, error.hint, error.retry_safe) == (
        "router_unavailable",
        NO_ROUTER_HINT,
        False,
    )


def test_a_long_poll_gets_five_seconds_more_than_it_asks_for():
    caller = SessionHarness()
    caller.feed(QuerySubmitted(QUERY.replace(wait_ms=2000)))
    caller.advance_with_pongs(6.999)
    assert query_error(caller.advance(0.002)).hint == NO_ROUTER_HINT


def test_the_silence_timeout_doubles_and_returns_to_normal_with_pongs():
    caller = with_running_call(deadline_ms=600_000)
    assert Reconnect() in caller.advance(2)
    reattach(caller)
    assert Reconnect() not in caller.advance(3)
    caller.advance_with_pongs(20)
    assert Reconnect() in caller.advance(2)


def test_an_idle_session_keeps_its_stamp_fresh_for_five_seconds():
    caller = with_running_call()
    caller.receive(Result(id=ID))
    assert len(pings(caller.advance(10))) == 12, "every 0.4 s for 5 s"
    assert caller.receive_pong() == []


# Resending


def test_a_resend_says_for_how_long_routers_have_missed_the_call_s_replica():
    caller = with_running_call()

    def resend_after(attached_s, detached_s):
        caller.advance_with_pongs(attached_s)
        caller.feed(Disconnected())
        caller.advance(detached_s)
        (call,) = calls(reattach(caller))
        return call.missing_ms

    assert [resend_after(1, 5), resend_after(1, 3), resend_after(2, 1)] == [0, 1000, 3000]
    caller.receive(Accept(id=ID, replica="add.1"))
    assert resend_after(1, 1) == 0


def test_a_new_call_does_not_wait_for_the_resends_after_a_failover():
    caller = with_running_call()
    caller.feed(Disconnected())
    caller.submit(OTHER_ID)
    assert [call.id for call in calls(reattach(caller, "two"))] == [OTHER_ID]
    assert [call.id for call in calls(caller.advance_with_pongs(FAILOVER_DELAY_S, "two"))] == [ID]


def test_an_expired_call_is_not_resent_but_those_after_it_are():
    caller = with_running_call(deadline_ms=500)
    caller.submit(OTHER_ID)
    caller.feed(Disconnected())
    caller.advance(0.5)
    assert [call.id for call in calls(reattach(caller))] == [OTHER_ID]


def test_a_new_epoch_on_the_same_connection_is_a_failover_even_if_the_router_knows_the_session():
    caller = with_running_call()
    caller.advance(0.5)
    caller.receive_pong("two", known=True)
    assert [call.session for call in calls(caller.advance_with_pongs(FAILOVER_DELAY_S, "two"))] == [
        "two"
    ]


def test_a_job_is_sent_as_soon_as_its_router_is_recorded():
    caller = with_running_call()
    assert calls(caller.submit(OTHER_ID, keep_ms=1000)) == []
    assert OTHER_ID in [call.id for call in calls(caller.feed(RouterRecorded("one")))]


def test_a_job_that_was_handed_off_is_neither_delivered_nor_acknowledged_nor_cancelled():
    caller = SessionHarness()
    caller.feed(RouterRecorded("one"))
    caller.submit(keep_ms=1000)
    for id in (ID, OTHER_ID):
        caller.feed(HandedOff(id))
    assert [caller.receive(message) for message in (Part(id=ID), Result(id=ID))] == [[], []]
    assert acknowledged(caller.receive(Result(id=OTHER_ID))) == [OTHER_ID]


def test_a_chunk_of_an_unknown_call_cancels_it_unless_it_has_just_been_acknowledged():
    caller = with_running_call()
    caller.receive(Result(id=ID))
    assert caller.receive(Part(id=ID)) + caller.receive(Busy(id=ID, session="one")) == []
    assert sent(caller.receive(Part(id=OTHER_ID))) == [Cancel(id=OTHER_ID)]
    caller.feed(Disconnected())
    assert caller.receive(Part(id=OTHER_ID)) == []


def test_a_report_is_passed_on():
    assert SessionHarness().feed(Reported(Cancel(id=ID))) == [SendToRouter(Cancel(id=ID))]


def test_a_cancelled_call_is_not_ended_early_by_the_timer_of_its_wait_for_a_router():
    caller = SessionHarness(attached=False)
    caller.submit()
    reattach(caller)
    caller.advance_with_pongs(2.75)
    caller.feed(CancelRequested(ID))
    assert (outcomes(caller.advance(0.25)), len(outcomes(caller.advance(0.25)))) == ([], 1)


def test_the_timers_of_finished_calls_do_not_pile_up_and_those_of_open_calls_stay():
    caller = with_running_call()
    caller.submit(OTHER_ID, deadline_ms=100)
    for id in IDS[:200]:
        caller.submit(id)
        caller.receive(Result(id=id))
    assert len(caller.session._checks) <= 2 * 3 + 64
    assert failure(caller.advance(0.1 + GRACE_PERIOD_S), OTHER_ID) == ("deadline_exceeded", False)


# Acknowledgements


def with_batching_router():
    """Return a caller with an open call, which has just sent an ACK."""
    caller = SessionHarness(attached=False)
    reattach(caller, many_acks=True)
    caller.submit()
    caller.receive(Result(id=OTHER_ID))
    return caller


def test_a_batch_of_acks_is_sent_when_it_is_full_or_after_five_milliseconds():
    caller = with_batching_router()
    batches = [acknowledged(caller.receive(Result(id=id))) for id in IDS[:33]]
    assert [batch for batch in batches if batch] == [IDS[:32]]
    assert caller.session.wakeup() == caller.now + 0.005


def test_acks_are_not_batched_without_a_connection():
    caller = with_batching_router()
    caller.receive(Result(id=IDS[0]))
    caller.feed(Disconnected())
    assert not caller.session.has_batched_acks
    assert acknowledged(caller.receive(Result(id=IDS[1]))) == [IDS[1]]


def test_the_last_1024_acks_are_repeated_on_the_next_connection():
    caller = SessionHarness()
    for id in IDS:
        caller.receive(Result(id=id))
    assert acknowledged(reattach(caller)) == IDS[-1024:]


def test_the_acks_of_the_five_seconds_before_an_outage_are_repeated_however_long_it_lasts():
    caller = SessionHarness()
    for id, wait_s in zip(IDS, (0.5, 5), strict=False):
        caller.receive(Result(id=id))
        caller.advance(wait_s)
    caller.feed(Disconnected())
    caller.advance(60)
    caller.receive(Result(id=IDS[2]))
    assert acknowledged(reattach(caller)) == IDS[1:3]


def test_each_router_that_had_a_call_gets_its_ack_when_the_session_returns():
    caller = with_running_call()
    for epoch in ("two", "three"):
        reattach(caller, epoch)
        caller.advance_with_pongs(FAILOVER_DELAY_S, epoch)
    caller.receive(Result(id=ID))
    for epoch in ("four", "one", "two"):
        caller.advance(60)
        assert (ID in acknowledged(reattach(caller, epoch))) == (epoch != "four")
