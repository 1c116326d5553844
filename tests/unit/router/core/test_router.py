"""The lifecycle of a call in the router's state machine, transition by transition."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from funker.names.environments import Environment
from funker.protocol.call_record import CallRecord
from funker.protocol.defaults import CATALOGUE_OVERDUE_S
from funker.protocol.key_permissions import DEFAULT_CALL_GRANTS, function_key, gateway_key
from funker.protocol.messages import (
    PROTOCOL,
    Accept,
    Ack,
    Busy,
    Bye,
    Call,
    Cancel,
    Error,
    Message,
    Output,
    Ping,
    Pong,
    Query,
    Result,
    encode,
)
from funker.protocol.retry_policy import CallPolicy
from funker.protocol.status import ReplicaStatus
from funker.router.core.call_state import MAX_RETAINED_MESSAGE_BYTES
from funker.router.core.events import LogDispatch, LogOutput, Send, Tick, Unreachable, read_event
from funker.router.core.fast_codec import encode_pong, json_text
from funker.router.core.functions.access import UNDECIDED, Access, fingerprint
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.functions.function_lookup import RECENT_JOIN_WINDOW_S
from funker.router.core.recovery import (
    FORWARDED_OUTCOME_RETENTION_S,
    GUARANTEED_RETENTION_S,
    MIN_RECOVERY_WAIT_S,
    RECHECK_INTERVAL_S,
    RECOVERY_WAIT_S,
    REPLACED_REPLICA_WAIT_S,
)
from funker.router.core.router import Router
from funker.router.core.state.dispatch_log import ABANDONED, NOT_DISPATCHED, Dispatch
from funker.router.core.state.liveness import (
    ATTACHMENT_TTL_S,
    CALLER_RECONNECT_GRACE_S,
    LOST_AFTER_S,
    PROBE_INTERVAL_S,
    REPLICA_RECONNECT_GRACE_S,
    SUSPECT_AFTER_S,
    SWEEP_INTERVAL_S,
)
from funker.router.core.state.load_failures import (
    FAILURE_TTL_S,
    KILL_COALESCE_WINDOW_S,
    LOAD_FAILURE_DELAY_S,
    MAX_LOAD_BACKOFF_S,
    MAX_TRANSIENT_KILLS,
)
from funker.router.core.state.open_calls import ENDED_CALL_TTL_S, OUTCOME_GRACE_S
from funker.router.core.state.queue import Limits
from tests.unit.router.core.desk import (
    ANN,
    BEFORE,
    BOB,
    DEADLINE_S,
    ID,
    ONE,
    OTHER_ID,
    SESSIONS,
    THIRD_ID,
    THREE,
    TWO,
    Desk,
    a_call,
    a_ready,
    answered,
    asked,
    bye,
    done,
    error,
    errors,
    failed,
    handed,
    queued,
    recovering,
    running,
    sent,
)
from tests.unit.steps import lines_run

JUST = 1e-6


# QUEUED


def test_a_queued_call_goes_to_a_replica_that_becomes_free() -> None:
    desk = queued()
    ready = a_ready()
    ((peer, call),) = desk.hears(ONE, ready)
    assert peer == ONE
    assert call == a_call(session=ready.session)
    assert desk.phase() == "sent"


def test_a_call_goes_at_once_to_the_longest_idle_replica() -> None:
    desk = Desk()
    desk.attach()
    desk.joins(ONE)
    desk.joins(TWO)
    assert handed(desk.called()) == [(ONE, ID)]
    assert handed(desk.called(id=OTHER_ID)) == [(TWO, OTHER_ID)]
    assert handed(desk.called(id=THIRD_ID)) == []


def test_a_replica_gets_the_remaining_time() -> None:
    desk = queued()
    desk.lives(20, ANN)
    ((_, call),) = desk.joins()
    assert isinstance(call, Call)
    assert call.deadline_ms == 40_000


def test_queued_calls_go_out_first_come_first_served() -> None:
    desk = queued()
    desk.called(id=OTHER_ID)
    desk.called(id=THIRD_ID)
    assert handed(desk.joins(free=2)) == [(ONE, ID), (ONE, OTHER_ID)]


def test_a_queued_call_that_is_cancelled_ends_at_once_and_never_ran() -> None:
    desk = queued()
    assert errors(desk.hears(ANN, Cancel(id=ID))) == [(ANN, "cancelled", True)]
    assert desk.state().queued == 0
    assert desk.record.outcome == "cancelled"
    assert handed(desk.joins()) == []


def test_a_queued_call_ends_at_its_deadline_without_a_run() -> None:
    desk = queued()
    assert errors(desk.lives(DEADLINE_S - 0.01, ANN)) == []
    ended = error(desk.lives(0.02, ANN))
    assert (ended.code, ended.retry_safe) == ("deadline_exceeded", True)
    assert "waited 60 s in the queue; 0 replicas" in ended.message
    assert ended.hint
    assert handed(desk.joins()) == []


def test_a_queued_call_without_its_caller_never_runs() -> None:
    desk = queued()
    assert desk.waits(LOST_AFTER_S + SWEEP_INTERVAL_S + JUST) == []
    assert desk.state().queued == 0
    assert desk.record.message == "its caller is gone"
    assert handed(desk.joins()) == []


def test_a_call_that_is_kept_goes_on_without_its_caller_for_so_long_and_no_longer() -> None:
    desk = running(keep_ms=30_000)
    assert desk.lives(30, pings=[ONE]) == []
    assert desk.phase() == "running"
    # The caller's next process asks for the call.
    assert asked(desk.called(BOB, id=ID, resend=True)) == [(ONE, ID)]
    assert desk.hears(ONE, Result(id=ID)) == [(BOB, Result(id=ID))]

    desk = running(keep_ms=30_000)
    assert (ONE, Cancel(id=ID)) in desk.lives(30 + LOST_AFTER_S + SWEEP_INTERVAL_S, pings=[ONE])


def test_the_outcome_of_a_call_that_is_kept_may_be_acknowledged_by_its_caller_s_next_process() -> (
    None
):
    desk = answered(keep_ms=600_000)
    assert desk.hears(BOB, Ack(id=ID)) == [(ONE, Ack(id=ID))]
    assert desk.phase() is None
    assert answered().hears(BOB, Ack(id=ID)) == []


def test_a_call_that_is_kept_doesn_t_keep_its_replica_from_being_lost() -> None:
    desk = queued(keep_ms=600_000)
    desk.joins(free=2, slots=2)
    desk.called(BOB, id=OTHER_ID)
    ended = desk.lives(3 * LOST_AFTER_S, BOB)
    assert errors(ended) == [(BOB, "replica_lost", False)]
    assert desk.phase() is None


def test_a_missing_part_of_the_controller_is_named_instead_of_missing_replicas() -> None:
    desk = Desk()
    desk.called(function="funker.jobs", deadline_ms=1000)
    ended = error(desk.lives(1.1, ANN))
    assert "a controller component" in ended.message
    assert "replicas" not in ended.message + ended.hint


def test_a_call_without_a_deadline_gets_the_default() -> None:
    desk = queued(deadline_ms=None)
    assert errors(desk.lives(119, ANN)) == []
    assert errors(desk.lives(2, ANN)) == [(ANN, "deadline_exceeded", True)]


# SENT


def test_an_accept_reaches_the_caller_and_the_call_is_running() -> None:
    desk = sent()
    accept = Accept(id=ID, replica="add.one")
    assert desk.hears(ONE, accept) == [(ANN, accept)]
    assert desk.phase() == "running"


def test_a_busy_replica_puts_the_call_back_to_the_head() -> None:
    desk = sent()
    desk.called(id=OTHER_ID)
    assert desk.hears(ONE, Busy(id=ID)) == []
    assert desk.phase() == "queued"
    assert handed(desk.joins(TWO)) == [(TWO, ID)]
    assert handed(desk.joins(THREE)) == [(THREE, OTHER_ID)]


def test_a_busy_one_shot_replica_gets_no_call_before_its_next_ready() -> None:
    desk = queued()
    desk.joins(once=True)
    desk.hears(ONE, Busy(id=ID))
    assert handed(desk.lives(5, ANN, pings=[ONE])) == []
    assert handed(desk.joins(once=True)) == [(ONE, ID)]


def test_a_bye_without_the_call_returns_the_call_to_the_head() -> None:
    desk = sent(TWO)
    assert handed(desk.hears(ONE, bye())) == [(TWO, ID)]
    assert desk.hears(ONE, Busy(id=ID)) == [], "the crossing CALL's answer changes nothing"
    assert desk.phase() == "sent"


def test_a_bye_with_the_call_leaves_the_call_in_the_replica() -> None:
    desk = sent(TWO)
    assert desk.hears(ONE, bye(ONE, ID)) == [(ONE, Ack(id=SESSIONS[ONE]))]
    assert desk.phase() == "sent"


def test_a_one_shot_replica_gets_no_call_after_its_outcome() -> None:
    desk = queued()
    desk.joins(once=True)
    desk.called(id=OTHER_ID)
    assert handed(desk.hears(ONE, Result(id=ID))) == []
    assert handed(desk.joins(TWO, once=True)) == [(TWO, OTHER_ID)]


def test_a_one_shot_replica_gets_another_call_after_a_refusal() -> None:
    desk = queued()
    desk.joins(once=True)
    desk.called(id=OTHER_ID)
    refusal = Error(id=ID, code="deadline_exceeded", message="late", retry_safe=True)
    assert handed(desk.hears(ONE, refusal)) == [(ONE, OTHER_ID)]


def test_a_call_too_large_for_the_replica_ends_and_the_next_call_takes_its_place() -> None:
    desk = queued(body=b"12345")
    desk.called(id=OTHER_ID, body=b"1234")
    said = desk.joins(max_body=4)
    assert errors(said) == [(ANN, "payload_too_large", True)]
    assert error(said).message == "the body has 5 bytes, the limit of add is 4"
    assert handed(said) == [(ONE, OTHER_ID)]


def test_a_replica_that_states_no_limit_has_its_functions() -> None:
    desk = Desk()
    policy = CallPolicy(max_body=4)
    desk.sees(Catalogue({"add": ()}, policies={"add": policy}))
    desk.attach()
    desk.joins()
    assert errors(desk.called(body=b"12345")) == [(ANN, "payload_too_large", True)]
    assert handed(desk.called(id=OTHER_ID, body=b"1234")) == [(ONE, OTHER_ID)]


def test_a_replica_hears_how_large_an_answer_may_be() -> None:
    limit = Limits().body
    for said, told in ((0, limit), (limit + 1, limit), (100, 100)):
        desk = queued(max_answer=said)
        ((_, call),) = desk.joins(max_body=limit + 1)
        assert call.max_answer == told


def test_a_call_that_could_not_be_sent_goes_to_another_replica_at_once() -> None:
    desk = sent(TWO)
    assert handed(desk.sees(Unreachable(ONE, ID))) == [(TWO, ID)]
    assert desk.state().replicas[0].state != "free"


def test_a_lost_replica_loses_its_call() -> None:
    desk = sent(TWO)
    said = desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, ANN, pings=[TWO])
    assert errors(said) == [(ANN, "replica_lost", False)]
    assert "may have run" in error(said).message
    assert handed(said) == []


def test_an_idempotent_call_runs_again_after_its_replica_is_lost() -> None:
    desk = sent(TWO, idempotent=True)
    said = desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, ANN, pings=[TWO])
    assert handed(said) == [(TWO, ID)]
    (call,) = [m for _, m in said if isinstance(m, Call)]
    assert call.attempt == 2
    desk.hears(ANN, Cancel(id=ID))
    desk.waits(OUTCOME_GRACE_S + JUST)
    assert desk.record.attempt == 2


def test_a_sent_call_that_is_cancelled_is_cancelled_at_the_replica() -> None:
    desk = sent()
    assert desk.hears(ANN, Cancel(id=ID)) == [(ONE, Cancel(id=ID))]
    assert desk.hears(ANN, Cancel(id=ID)) == []
    assert errors(desk.hears(ONE, Busy(id=ID))) == [(ANN, "cancelled", True)]


def test_a_refusal_is_an_outcome_and_frees_the_replica() -> None:
    desk = sent()
    refusal = Error(id=ID, code="payload_too_large", message="too much", retry_safe=True)
    assert desk.hears(ONE, refusal) == [(ANN, refusal)]
    assert desk.state().free == 0
    desk.hears(ANN, Ack(id=ID))
    assert desk.state().free == 1
    assert handed(desk.called(id=OTHER_ID)) == [(ONE, OTHER_ID)]


def test_a_refusal_frees_the_replica_for_the_next_call() -> None:
    desk = sent()
    desk.called(id=OTHER_ID)
    refusal = Error(id=ID, code="payload_too_large", message="too much", retry_safe=True)
    assert handed(desk.hears(ONE, refusal)) == [(ONE, OTHER_ID)]


def test_a_refusal_that_comes_after_the_end_frees_the_replica_too() -> None:
    desk = sent()
    desk.hears(ANN, Cancel(id=ID))
    desk.waits(OUTCOME_GRACE_S + JUST)
    desk.hears(ONE, Error(id=ID, code="payload_too_large", message="too much", retry_safe=True))
    desk.attach()
    assert handed(desk.called(id=OTHER_ID)) == [(ONE, OTHER_ID)]


# RUNNING


@pytest.mark.parametrize(
    "outcome",
    [
        Result(id=ID, body=b"3"),
        Result(id=ID, http={"status": 201, "headers": [["location", "/a"]]}),
        Error(id=ID, code="function_error", message="ValueError: no"),
    ],
)
def test_an_outcome_reaches_the_caller(outcome: Result | Error) -> None:
    desk = running()
    assert desk.hears(ONE, outcome) == [(ANN, outcome)]
    assert desk.phase() == "answered"


def test_the_log_has_an_outcome_with_its_times() -> None:
    desk = queued()
    desk.lives(1, ANN)
    desk.joins()
    desk.lives(0.5, ANN)
    desk.hears(ONE, Accept(id=ID))
    desk.lives(0.25, ANN)
    desk.hears(ONE, Result(id=ID, replica="add.one"))
    assert desk.record == CallRecord(
        id=ID,
        function="add",
        outcome="ok",
        replica="add.one",
        queue_ms=1000,
        start_ms=500,
        run_ms=250,
        attempt=1,
        message="",
        output="",
        caller="",
        source="call",
        image="",
        body_size=2,
        answer_size=0,
    )


@pytest.mark.parametrize("start", [sent, running])
def test_the_log_has_the_run_time_of_a_call_with_a_lost_replica(start) -> None:
    desk = start(TWO)
    assert errors(desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, ANN, pings=[TWO])) != []
    assert (desk.record.outcome, desk.record.queue_ms) == ("replica_lost", 0)
    assert (desk.record.start_ms or 0) + (desk.record.run_ms or 0) >= LOST_AFTER_S * 1000


def test_the_log_has_the_run_time_of_an_earlier_routers_call() -> None:
    desk = Desk()
    desk.joins(free=0, held=(ID,))
    desk.attach()
    desk.called(resend=True)
    desk.hears(ONE, Result(id=ID, replica="add.one", times={"run": 25_000}))
    assert (desk.record.outcome, desk.record.run_ms) == ("ok", 25_000)


def test_the_log_has_an_error_with_its_output() -> None:
    desk = running()
    code, tail = "function_error", "printed"
    desk.hears(ONE, Error(id=ID, code=code, message="no", replica="add.one", output_tail=tail))
    record = desk.record
    assert (record.outcome, record.output, record.message) == (code, tail, "no")


def test_the_log_has_a_calls_output() -> None:
    desk = done()
    assert desk.hears(ONE, Output(id=ID, text="hello\n")) == []
    assert desk.printed == [LogOutput(ONE, ID, "hello\n")]


def test_a_cancelled_running_call_ends_by_its_replicas_word() -> None:
    desk = running()
    assert desk.hears(ANN, Cancel(id=ID)) == [(ONE, Cancel(id=ID))]
    outcome = Error(id=ID, code="cancelled", message="the caller cancelled it")
    assert desk.hears(ONE, outcome) == [(ANN, outcome)]


def test_a_cancelled_call_with_a_silent_replica_ends_after_the_grace() -> None:
    desk = running()
    desk.hears(ANN, Cancel(id=ID))
    assert errors(desk.waits(OUTCOME_GRACE_S - JUST)) == []
    assert errors(desk.waits(2 * JUST)) == [(ANN, "cancelled", False)]


def test_a_running_call_past_its_deadline_waits_for_its_replicas_word() -> None:
    desk = running()
    assert errors(desk.lives(DEADLINE_S + OUTCOME_GRACE_S - 0.01, ANN, pings=[ONE])) == []
    outcome = Error(id=ID, code="deadline_exceeded", message="the caller's deadline passed")
    assert desk.hears(ONE, outcome) == [(ANN, outcome)]


def test_a_replica_silent_past_the_deadline_is_told_to_stop() -> None:
    desk = running()
    said = desk.lives(DEADLINE_S + OUTCOME_GRACE_S + 0.01, ANN, pings=[ONE])
    assert said == [
        (ONE, Cancel(id=ID)),
        (ANN, error(said)),
    ]
    assert error(said).code == "deadline_exceeded"


def test_a_running_call_without_its_caller_is_stopped() -> None:
    desk = running()
    assert desk.lives(LOST_AFTER_S + SWEEP_INTERVAL_S, pings=[ONE]) == [(ONE, Cancel(id=ID))]
    assert desk.phase() is None
    late = Error(id=ID, code="cancelled", message="the caller cancelled it")
    assert desk.hears(ONE, late) == [(ONE, Ack(id=ID))]


def test_a_router_that_was_cut_off_asks_for_the_outcome_when_all_are_back() -> None:
    desk = running()
    assert desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S) == []
    assert desk.phase() is None
    desk.joins(free=0, held=(ID,))
    assert asked(desk.called(resend=True)) == [(ONE, ID)]
    assert desk.hears(ONE, Result(id=ID)) == [(ANN, Result(id=ID))]


def test_a_replica_that_was_silent_with_its_caller_has_its_time_anew_when_that_is_back() -> None:
    desk = running()
    desk.lives(LOST_AFTER_S - 0.5)
    assert errors(desk.lives(LOST_AFTER_S - 0.5, ANN)) == []
    desk.joins(free=0, held=(ID,))
    assert desk.hears(ONE, Result(id=ID)) == [(ANN, Result(id=ID))]


def test_a_caller_silent_together_with_its_replica_gets_time_to_come_back() -> None:
    desk = running()
    desk.lives(LOST_AFTER_S - 0.5)
    assert desk.lives(3, pings=[ONE]) == []
    assert asked(desk.called(resend=True)) == [(ONE, ID)]
    assert desk.hears(ONE, Result(id=ID)) == [(ANN, Result(id=ID))]


def test_a_caller_that_stays_away_has_its_call_stopped() -> None:
    desk = running()
    desk.lives(LOST_AFTER_S - 0.5)
    assert desk.lives(LOST_AFTER_S + 1, pings=[ONE]) == [(ONE, Cancel(id=ID))]


@pytest.mark.parametrize("idempotent", [False, True])
def test_a_stopped_call_runs_again_only_if_idempotent(
    idempotent: bool,
) -> None:
    desk = running(idempotent=idempotent)
    desk.lives(LOST_AFTER_S + SWEEP_INTERVAL_S, pings=[ONE])
    desk.hears(ONE, Error(id=ID, code="cancelled", message="the caller cancelled it"))
    desk.joins(TWO)
    desk.attach()
    said = desk.called(resend=True, idempotent=idempotent) + desk.lives(5, ANN, pings=[TWO])
    assert errors(said) == ([] if idempotent else [(ANN, "replica_lost", False)])
    assert handed(said) == ([(TWO, ID)] if idempotent else [])


def test_a_running_call_with_a_lost_replica_may_have_run() -> None:
    desk = running(TWO)
    said = desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, ANN, pings=[TWO])
    assert errors(said) == [(ANN, "replica_lost", False)]


def test_a_running_idempotent_call_runs_again_after_its_replica_is_lost() -> None:
    desk = running(TWO, idempotent=True)
    assert handed(desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, ANN, pings=[TWO])) == [(TWO, ID)]


def test_a_running_call_that_its_replica_denies_is_lost() -> None:
    assert errors(running().hears(ONE, Busy(id=ID))) == [(ANN, "replica_lost", False)]


def test_only_the_word_of_the_calls_own_replica_counts() -> None:
    desk = running(TWO)
    assert desk.hears(TWO, Accept(id=ID)) == []
    assert desk.hears(TWO, Busy(id=ID)) == []
    assert desk.hears(TWO, Result(id=ID, body=b"4")) == [(TWO, Ack(id=ID))]
    assert desk.phase() == "running"


def test_the_router_keeps_a_running_calls_large_body_only_for_a_retry() -> None:
    body = b"x" * (MAX_RETAINED_MESSAGE_BYTES + 1)
    for idempotent, kept in ((True, body), (False, None)):
        desk = running(body=body, idempotent=idempotent)
        assert desk.dispatch._open[ID].message.body == kept


# ANSWERED


def test_the_callers_acknowledgement_reaches_the_replica_and_ends_the_call() -> None:
    desk = answered()
    assert desk.hears(ANN, Ack(id=ID)) == [(ONE, Ack(id=ID))]
    assert desk.phase() is None


def test_another_callers_acknowledgement_counts_for_nothing() -> None:
    desk = answered()
    assert desk.hears(BOB, Ack(id=ID)) == []
    assert desk.phase() == "answered"


def test_a_caller_that_asks_again_hears_the_answer_from_the_replica() -> None:
    desk = answered()
    assert asked(desk.called(resend=True, accepted_by="add.one")) == [(ONE, ID)]
    again = Result(id=ID, replica="add.one", body=b"3")
    assert desk.hears(ONE, again) == [(ANN, again)]
    assert len(desk.records) == 1


def test_a_caller_that_asks_again_hears_an_error_from_the_router() -> None:
    outcome = Error(id=ID, code="function_error", message="ValueError: no")
    assert answered(outcome).called(resend=True) == [(ANN, outcome)]


def test_a_caller_that_is_gone_is_acknowledged_for() -> None:
    desk = answered()
    assert desk.lives(LOST_AFTER_S + SWEEP_INTERVAL_S, pings=[ONE]) == [(ONE, Ack(id=ID))]
    assert desk.phase() is None


def test_a_caller_that_never_acknowledges_is_acknowledged_for_after_the_deadline() -> None:
    desk = answered()
    assert desk.lives(DEADLINE_S + OUTCOME_GRACE_S - 0.01, ANN, pings=[ONE]) == []
    assert desk.lives(0.02, ANN, pings=[ONE]) == [(ONE, Ack(id=ID))]
    assert desk.phase() is None


def test_losing_a_replica_after_its_answer_changes_nothing() -> None:
    desk = answered()
    assert desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, ANN) == []
    assert desk.hears(ANN, Ack(id=ID)) == []
    assert desk.phase() is None


def test_a_caller_that_asks_again_hears_that_the_answer_is_lost() -> None:
    desk = answered()
    desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, ANN)
    assert errors(desk.called(resend=True)) == [(ANN, "replica_lost", False)]


def test_an_answer_that_comes_back_with_its_replica_is_repeated() -> None:
    desk = answered()
    desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, ANN)
    assert asked(desk.joins(free=0, held=(ID,))) == [(ONE, ID)]
    again = Result(id=ID, replica="add.one", body=b"3")
    assert desk.hears(ONE, again) == [(ANN, again)]


# Done


def test_a_late_outcome_is_acknowledged_and_dropped() -> None:
    assert done().hears(ONE, Result(id=ID)) == [(ONE, Ack(id=ID))]


def test_a_late_duplicate_starts_nothing() -> None:
    desk = done()
    desk.joins(TWO)
    assert desk.called() == []
    assert desk.called(resend=True) == []


def test_a_caller_that_missed_the_routers_error_gets_the_error_again() -> None:
    desk = sent()
    desk.sees(Unreachable(ONE))
    assert errors(desk.lives(REPLICA_RECONNECT_GRACE_S + 2 * SWEEP_INTERVAL_S, ANN)) == [
        (ANN, "replica_lost", False)
    ]
    assert errors(desk.called(resend=True)) == [(ANN, "replica_lost", False)]


def test_a_call_that_is_over_is_remembered_for_a_while() -> None:
    desk = done()
    desk.waits(ENDED_CALL_TTL_S + 2 * SWEEP_INTERVAL_S)
    assert ID not in desk.dispatch._calls.ended


def test_a_replica_with_an_ended_call_is_told_to_forget_the_call() -> None:
    desk = done()
    assert desk.joins(TWO, free=0, held=(ID,)) == [(TWO, Cancel(id=ID)), (TWO, Ack(id=ID))]


# RECOVERING


def test_a_call_that_a_replica_holds_already_is_claimed_and_asked_for() -> None:
    desk = Desk(old=False)
    desk.joins(free=0, held=(ID,))
    assert asked(desk.called(resend=True, accepted_by="add.one")) == [(ONE, ID)]
    assert desk.phase() == "running"


@pytest.mark.parametrize("function", ["add", "short"])
def test_a_call_is_claimed_by_a_replica_that_comes_later(function: str) -> None:
    desk = recovering(function=function)
    assert asked(desk.joins(free=0, held=(ID,))) == [(ONE, ID)]
    outcome = Result(id=ID, body=b"3")
    assert desk.hears(ONE, outcome) == [(ANN, outcome)]
    assert desk.record.function == "add"


@pytest.mark.parametrize("first", [Accept(id=ID), Result(id=ID, body=b"3")])
def test_a_replica_claims_a_call_by_speaking_of_the_call(first: Message) -> None:
    desk = recovering()
    desk.joins(TWO, free=0)
    desk.hears(ONE, a_ready(free=0))
    assert desk.hears(ONE, first) == [(ANN, first)]
    assert desk.phase() in ("running", "answered")
    assert handed(desk.lives(RECOVERY_WAIT_S + 1, ANN, pings=[ONE, TWO])) == []


def test_a_recovering_call_isnt_handed_out() -> None:
    desk = recovering()
    assert desk.joins() == []
    assert handed(desk.lives(RECOVERY_WAIT_S - 0.01, ANN, pings=[ONE])) == []


def test_a_call_that_no_router_gave_away_is_handed_out_at_once() -> None:
    desk = Desk(old=False)
    desk.attach()
    desk.joins()
    assert handed(desk.called(resend=True, routers=BEFORE)) == [(ONE, ID)]


def test_a_call_that_was_given_to_a_replica_that_is_here_is_asked_for() -> None:
    desk = Desk(old=False)
    desk.given[ID] = Dispatch(ONE, desk.now)
    desk.attach()
    desk.joins()
    assert asked(desk.called(resend=True, routers=BEFORE)) == [(ONE, ID)]
    assert handed(desk.hears(ONE, Busy(id=ID))) == [(ONE, ID)], "it never arrived there"


def test_a_call_handed_out_long_ago_is_lost_if_its_replica_has_forgotten_the_call() -> None:
    desk = Desk()
    desk.given[ID] = Dispatch(ONE, desk.now - GUARANTEED_RETENTION_S - 1)
    desk.attach()
    desk.joins()
    desk.called(resend=True, routers=BEFORE)
    assert errors(desk.hears(ONE, Busy(id=ID))) == [(ANN, "replica_lost", False)]


def test_a_call_waits_for_its_own_replica() -> None:
    desk = Desk(old=False)
    desk.given[ID] = Dispatch(TWO, desk.now)
    desk.attach()
    desk.joins(ONE)
    assert desk.called(resend=True, routers=BEFORE) == []
    assert handed(desk.lives(RECOVERY_WAIT_S, ANN, pings=[ONE])) == []
    assert asked(desk.joins(TWO)) == [(TWO, ID)]


def test_a_call_is_lost_sooner_if_its_replica_was_replaced() -> None:
    desk = Desk(old=False)
    desk.given[ID] = Dispatch(TWO, desk.now)
    desk.sees(Catalogue({"add": []}, desired_replicas={"add": 1}))
    desk.attach()
    desk.joins(ONE)
    desk.called(resend=True, routers=BEFORE)
    assert errors(desk.lives(REPLACED_REPLICA_WAIT_S - 0.01, ANN, pings=[ONE])) == []
    assert errors(desk.lives(RECHECK_INTERVAL_S, ANN, pings=[ONE])) == [
        (ANN, "replica_lost", False)
    ]


def test_a_caller_that_asks_again_and_again_waits_no_longer_for_a_replica_that_is_gone() -> None:
    desk = Desk(old=False)
    desk.given[ID] = Dispatch(TWO, desk.now)
    desk.attach()
    said = []
    for _ in range(int(LOST_AFTER_S) + 1):
        said += desk.called(resend=True, routers=BEFORE) + desk.lives(1, ANN)
    assert ("replica_lost", False) in [told[1:] for told in errors(said)]


def test_a_call_that_was_given_up_is_lost_at_once() -> None:
    desk = Desk(old=False)
    desk.given[ID] = ABANDONED
    desk.attach()
    desk.joins()
    assert errors(desk.called(resend=True, routers=BEFORE)) == [(ANN, "replica_lost", False)]


@pytest.mark.parametrize(
    ("age", "window"),
    [
        (1, RECOVERY_WAIT_S - 1),
        (RECOVERY_WAIT_S - 0.5, MIN_RECOVERY_WAIT_S),
        (100, RECOVERY_WAIT_S),
    ],
)
def test_the_recovery_time_starts_with_the_router_or_with_a_new_caller(
    age: float, window: float
) -> None:
    desk = Desk(old=False)
    desk.lives(age, pings=[ONE])
    desk.attach()
    desk.joins()
    desk.given[ID] = None
    desk.called(resend=True, idempotent=True, routers=BEFORE)
    assert handed(desk.lives(window - 0.01, ANN, pings=[ONE])) == []
    assert handed(desk.lives(0.02, ANN, pings=[ONE])) == [(ONE, ID)]


def test_when_the_window_is_over_calls_go_out_in_their_order() -> None:
    desk = recovering(idempotent=True)
    for id in (OTHER_ID, THIRD_ID):
        desk.given[id] = None
        desk.called(id=id, resend=True, idempotent=True, routers=BEFORE)
    desk.called(id="4d" * 16)
    desk.lives(RECOVERY_WAIT_S + 0.01, ANN)
    assert handed(desk.joins(free=4)) == [
        (ONE, ID),
        (ONE, OTHER_ID),
        (ONE, THIRD_ID),
        (ONE, "4d" * 16),
    ]


def test_when_the_window_is_over_a_call_that_was_accepted_is_lost() -> None:
    desk = recovering(accepted_by="add.9")
    assert errors(desk.lives(LOST_AFTER_S - 0.01, ANN)) == []
    said = desk.lives(0.02, ANN)
    assert errors(said) == [(ANN, "replica_lost", False)]
    assert "add.9 had accepted the call" in error(said).message


def test_a_call_that_was_accepted_may_be_claimed_long_after_the_window() -> None:
    desk = recovering(accepted_by="add.9")
    desk.lives(RECOVERY_WAIT_S + 1, ANN)
    desk.joins(held=(ID,))
    assert desk.phase() == "running"
    assert errors(desk.lives(LOST_AFTER_S, ANN, pings=[ONE])) == []


def test_when_the_window_is_over_an_idempotent_call_is_run_again() -> None:
    desk = recovering(accepted_by="add.9", idempotent=True)
    desk.joins()
    assert handed(desk.lives(RECOVERY_WAIT_S + 0.01, ANN, pings=[ONE])) == [(ONE, ID)]


def test_new_calls_are_handed_out_while_others_recover() -> None:
    desk = recovering()
    desk.joins()
    assert handed(desk.called(id=OTHER_ID)) == [(ONE, OTHER_ID)]


def test_a_recovering_call_that_is_cancelled_ends_and_may_have_run() -> None:
    desk = recovering()
    assert errors(desk.hears(ANN, Cancel(id=ID))) == [(ANN, "cancelled", False)]


def test_a_recovering_call_may_have_run_at_its_deadline() -> None:
    desk = recovering(deadline_ms=1000)
    assert errors(desk.lives(1.01, ANN)) == [(ANN, "deadline_exceeded", False)]


def test_a_recovering_call_without_its_caller_is_dropped() -> None:
    desk = recovering()
    desk.sees(Unreachable(ANN))
    assert desk.waits(CALLER_RECONNECT_GRACE_S + 2 * SWEEP_INTERVAL_S) == []
    assert desk.phase() is None


def test_an_answer_isnt_acknowledged_before_its_caller_comes() -> None:
    desk = Desk(old=False)
    desk.joins(free=0, held=(ID,))
    assert desk.hears(ONE, Result(id=ID)) == []
    assert desk.lives(LOST_AFTER_S - 0.5, pings=[ONE]) == []
    assert asked(desk.called(resend=True)) == [(ONE, ID)]


def test_an_unclaimed_orphan_is_stopped_and_acknowledged() -> None:
    desk = Desk(old=False)
    desk.joins(free=0, held=(ID,))
    said = desk.lives(GUARANTEED_RETENTION_S + 2 * SWEEP_INTERVAL_S, pings=[ONE])
    assert said == [(ONE, Cancel(id=ID)), (ONE, Ack(id=ID))]
    assert errors(desk.called(resend=True)) == [(ANN, "replica_lost", False)]


def test_a_call_that_was_cancelled_during_a_change_of_routers_is_stopped() -> None:
    desk = Desk(old=False)
    desk.joins(free=0, held=(ID,))
    assert desk.hears(ANN, Cancel(id=ID)) == [(ONE, Cancel(id=ID))]


def test_a_one_shot_replica_is_soon_released_from_a_delivered_answer() -> None:
    """The caller acknowledged the answer to the dead router, and has exited."""
    desk = Desk(old=False)
    desk.given[ID] = Dispatch(ONE, desk.now, completed=True)
    desk.joins(once=True, free=0, held=(ID,))
    assert desk.lives(FORWARDED_OUTCOME_RETENTION_S - SWEEP_INTERVAL_S, pings=[ONE]) == []
    said = desk.lives(3 * SWEEP_INTERVAL_S, pings=[ONE])
    assert said == [(ONE, Cancel(id=ID)), (ONE, Ack(id=ID))]


def test_an_answered_call_has_run_even_if_its_replica_has_forgotten_the_call() -> None:
    desk = Desk(old=False)
    desk.given[ID] = Dispatch(ONE, desk.now, completed=True)
    desk.attach()
    desk.joins()
    assert asked(desk.called(resend=True, routers=BEFORE)) == [(ONE, ID)]
    assert errors(desk.hears(ONE, Busy(id=ID))) == [(ANN, "replica_lost", False)]


def test_that_an_answer_is_passed_on_is_noted_where_its_replica_waits_for_that() -> None:
    for once in (True, False):
        desk = Desk()
        desk.attach()
        desk.joins(once=once)
        desk.called()
        actions = desk.dispatch.on(read_event(ONE, encode(Result(id=ID))), desk.now)
        assert (LogDispatch(ID, ONE, completed=True) in actions) is once


def test_a_call_that_goes_on_without_its_caller_does_so_over_a_restart() -> None:
    desk = Desk(old=False)
    desk.joins(free=0, held=(ID,), keep_ms=600_000)
    assert (ONE, Cancel(id=ID)) not in desk.lives(600 - SWEEP_INTERVAL_S, pings=[ONE])
    assert (ONE, Cancel(id=ID)) in desk.lives(2 * SWEEP_INTERVAL_S, pings=[ONE])


def test_a_call_that_was_meant_for_another_router_is_passed_over() -> None:
    """The call was sent just before a connection broke, and came over the next connection."""
    desk = Desk()
    desk.attach()
    desk.joins()
    assert desk.called(session="another one") == []
    assert desk.phase() is None
    assert handed(desk.called(session="one")) == [(ONE, ID)]


def test_an_echo_that_was_meant_for_another_router_says_nothing() -> None:
    stamps = {Router(epoch=f"{n:032x}", now=0.0).stamp >> 16 for n in range(100)}
    assert len(stamps) == 100, "each counts where no other one does"


def test_a_full_replica_denies_a_call_and_the_question_about_the_call() -> None:
    """The second BUSY must not count as the answer to the next attempt, which runs meanwhile."""
    desk = Desk()
    desk.attach()
    desk.joins()
    assert handed(desk.called()) == [(ONE, ID)]
    assert asked(desk.called(resend=True)) == [(ONE, ID)]
    busy = Busy(id=ID, session=SESSIONS[ONE])
    assert handed(desk.hears(ONE, busy) + desk.lives(1, ANN, pings=[ONE])) == []
    assert handed(desk.hears(ONE, busy) + desk.lives(1, ANN, pings=[ONE])) == [(ONE, ID)]


def test_a_question_that_was_lost_with_its_connection_keeps_no_call_waiting() -> None:
    desk = Desk()
    desk.attach()
    desk.joins(link=1)
    desk.called()
    assert asked(desk.called(resend=True)) == [(ONE, ID)]
    assert asked(desk.joins(link=2)) == [(ONE, ID)]
    assert handed(desk.hears(ONE, Busy(id=ID, session=SESSIONS[ONE]))) == [(ONE, ID)]


def test_a_second_ready_on_the_same_connection_keeps_all_questions_open() -> None:
    desk = Desk()
    desk.attach()
    desk.joins(link=1)
    desk.called()
    assert asked(desk.joins(link=2)) == [(ONE, ID)]
    assert asked(desk.joins(link=2)) == [(ONE, ID)]
    busy = Busy(id=ID, session=SESSIONS[ONE])
    assert handed(desk.hears(ONE, busy)) == []
    assert handed(desk.hears(ONE, busy) + desk.lives(1, ANN, pings=[ONE])) == [(ONE, ID)]


def test_the_router_notes_calls_that_a_replica_is_to_forget() -> None:
    """The caller may not hear that the call is lost, and ask the next router."""
    desk = running()
    assert errors(desk.lives(LOST_AFTER_S + SWEEP_INTERVAL_S, ANN)) == [
        (ANN, "replica_lost", False)
    ]
    actions = desk.dispatch.on(read_event(ONE, encode(Result(id=ID))), desk.now)
    assert actions == [LogDispatch(ID, ABANDONED.peer), Send(ONE, Ack(id=ID))]
    actions = desk.dispatch.on(read_event(ONE, encode(a_ready(held=(ID,)))), desk.now)
    assert actions == [
        Send(ONE, Cancel(id=ID)),
        LogDispatch(ID, ABANDONED.peer),
        Send(ONE, Ack(id=ID)),
    ]


def test_that_a_call_waits_again_is_noted() -> None:
    """Otherwise the next router would look for the call in the replica of the last note."""
    for denial in (Busy(id=ID, session=SESSIONS[ONE]), bye(ONE)):
        actions = sent().dispatch.on(read_event(ONE, encode(denial)), 2000.0)
        assert LogDispatch(ID, NOT_DISPATCHED.peer) in actions


def test_notes_from_before_a_replica_joined_are_read_again() -> None:
    """The last router may have told the replica to forget the call just before."""
    desk = Desk(old=False)
    desk.attach()
    desk.given[ID] = Dispatch(ONE, desk.now)
    desk.called(resend=True, routers=BEFORE)
    desk.now += 1
    desk.given[ID] = None
    joined_at = desk.now
    desk.joins()
    desk.lives(RECHECK_INTERVAL_S, ANN, pings=[ONE])
    assert desk.asked_for_notes_after >= joined_at


def test_a_replica_may_have_forgotten_a_call_for_another_router() -> None:
    desk = Desk(old=False)
    desk.attach()
    desk.joins()
    desk.given[ID] = Dispatch(ONE, desk.now)
    assert asked(desk.called(resend=True, routers=BEFORE)) == [(ONE, ID)]
    desk.given[ID] = ABANDONED
    assert errors(desk.joins()) == [(ANN, "replica_lost", False)]


def test_after_a_sleep_the_router_gives_missing_peers_time_to_come_back() -> None:
    desk = running()
    desk.sees(Unreachable(ONE))
    desk.now += LOST_AFTER_S
    assert errors(desk.sees(Tick())) == []
    desk.joins(held=(ID,))
    assert desk.phase() == "running"


def test_no_replica_is_asked_for_a_lost_replicas_calls() -> None:
    desk = Desk(old=False)
    desk.joins(free=0, held=(ID,))
    desk.lives(LOST_AFTER_S + SWEEP_INTERVAL_S)
    assert desk.called(resend=True, accepted_by="add.one") == []
    assert desk.phase() == "recovering"


def test_an_acknowledgement_that_comes_before_its_call_is_passed_on() -> None:
    desk = Desk(old=False)
    desk.joins(free=0, held=(ID,))
    assert desk.hears(ANN, Ack(id=ID)) == [(ONE, Ack(id=ID))]


def test_an_early_acknowledgement_is_passed_on_when_the_replica_joins() -> None:
    desk = Desk(old=False)
    assert desk.hears(ANN, Ack(id=ID)) == []
    assert (ONE, Ack(id=ID)) in desk.joins(free=0, held=(ID,))


def test_an_acknowledgement_ends_a_call_that_another_router_answered() -> None:
    desk = recovering()
    assert desk.hears(ANN, Ack(id=ID)) == []
    assert desk.phase() is None
    assert handed(desk.joins()) == []


# Resent calls


def test_a_resent_call_that_waits_keeps_waiting_in_its_place() -> None:
    desk = queued()
    desk.called(id=OTHER_ID)
    desk.lives(1, ANN)
    assert desk.called(resend=True) == []
    assert handed(desk.joins()) == [(ONE, ID)]


@pytest.mark.parametrize("start", [sent, running])
def test_a_resent_call_that_is_with_a_replica_is_asked_for(start) -> None:
    assert asked(start().called(resend=True)) == [(ONE, ID)]


def test_a_question_about_an_unknown_call_starts_nothing() -> None:
    desk = Desk()
    desk.joins()
    said = desk.called(resend=True, body=None)
    assert errors(said) == [(ANN, "replica_lost", False)]
    assert handed(said) == []


def test_an_error_on_a_resent_call_is_never_safe() -> None:
    desk = Desk()
    desk.called(resend=True)
    assert errors(desk.hears(ANN, Cancel(id=ID))) == [(ANN, "cancelled", False)]


def test_a_call_that_another_connection_resends_is_that_ones() -> None:
    desk = running()
    assert asked(desk.called(BOB, resend=True)) == [(ONE, ID)]
    outcome = Result(id=ID)
    assert desk.hears(ONE, outcome) == [(BOB, outcome)]


# A router that ends


def test_an_ending_router_returns_waiting_calls_and_keeps_running_ones() -> None:
    desk = running()
    desk.called(id=OTHER_ID)
    said = desk._said(desk.dispatch.close(desk.now))
    bye = Bye(replica="", session="one")
    assert (ANN, bye) in said
    assert (ANN, Busy(id=OTHER_ID, session="one")) in said
    assert not [message for _, message in said if isinstance(message, Busy) and message.id == ID]
    assert desk.called(id=THIRD_ID) == [(ANN, Busy(id=THIRD_ID, session="one"))]
    assert desk.hears(ANN, Ping(number=9)) == [], "who looks for a router waits for the next one"
    outcome = Result(id=ID, replica="add.one")
    assert desk.hears(ONE, outcome) == [(ANN, outcome)]


# Two routers for a moment


def test_a_call_is_not_handed_out_before_its_caller_has_echoed() -> None:
    desk = Desk()
    desk.joins()
    assert handed(desk.called()) == []
    ((_, pong),) = desk.hears(ANN, Ping(number=1))
    assert isinstance(pong, Pong)
    assert handed(desk.hears(ANN, Ping(number=2, echo=pong.stamp + 1))) == []
    assert handed(desk.hears(ANN, Ping(number=3, echo=pong.stamp))) == [(ONE, ID)]


def test_a_call_is_handed_out_within_a_while_of_sending_the_pong_that_was_echoed() -> None:
    for late, expected in ((-0.01, [(ONE, ID)]), (0.01, [])):
        desk = Desk()
        ((_, pong),) = desk.hears(ANN, Ping(number=1))
        assert isinstance(pong, Pong)
        desk.called()
        desk.waits(1)
        desk.hears(ANN, Ping(number=2, echo=pong.stamp))
        desk.waits(ATTACHMENT_TTL_S - 1 + late)
        assert handed(desk.joins()) == expected


def test_another_callers_echo_counts_for_nothing() -> None:
    desk = Desk()
    desk.joins()
    desk.called()
    ((_, pong),) = desk.hears(ANN, Ping(number=1))
    assert isinstance(pong, Pong)
    assert handed(desk.hears(BOB, Ping(number=1, echo=pong.stamp))) == []


def test_a_silent_callers_call_is_skipped_and_goes_first_after_its_return() -> None:
    desk = queued()
    desk.called(id=OTHER_ID)
    desk.lives(ATTACHMENT_TTL_S, BOB)
    desk.called(BOB, id=THIRD_ID)
    assert handed(desk.joins()) == [(ONE, THIRD_ID)]
    desk.joins(TWO)
    assert handed(desk.attach(ANN)) == [(TWO, ID)]
    assert handed(desk.joins(THREE)) == [(THREE, OTHER_ID)]


@pytest.mark.parametrize("cause", ["cancel", "deadline"])
def test_a_call_that_ends_while_its_caller_is_silent_is_never_run(cause: str) -> None:
    desk = queued(deadline_ms=5000)
    desk.waits(ATTACHMENT_TTL_S)
    assert handed(desk.joins()) == []
    if cause == "cancel":
        desk.hears(BOB, Cancel(id=ID))
    else:
        desk.lives(5, pings=[ONE])
    assert desk.phase() is None
    assert handed(desk.attach()) == []
    assert handed(desk.lives(1, ANN, pings=[ONE])) == []


def test_removing_the_function_of_a_stalled_call_does_no_harm() -> None:
    desk = queued()
    desk.waits(ATTACHMENT_TTL_S)
    desk.joins()
    desk.hears(ONE, bye())
    desk.sees(Catalogue({}))
    assert desk.attach() == []
    assert errors(desk.sees(Catalogue({}))) == [(ANN, "function_not_found", True)]


def test_a_stalled_call_stays_its_callers_behind_another_connection() -> None:
    desk = queued()
    desk.waits(ATTACHMENT_TTL_S)
    desk.joins()
    desk.lives(5, BOB, pings=[ONE])
    assert handed(desk.called(BOB, resend=True)) == []
    assert handed(desk.attach(BOB)) == [(ONE, ID)]


def test_a_call_waits_for_the_replica_that_another_router_chose() -> None:
    desk = queued()
    desk.waits(ATTACHMENT_TTL_S)
    desk.joins()
    desk.given[ID] = Dispatch(TWO, desk.now)
    assert desk.called(resend=True, routers=BEFORE) == []
    assert desk.phase() == "recovering"
    assert handed(desk.attach()) == []
    assert errors(desk.lives(LOST_AFTER_S + 0.01, ANN, pings=[ONE])) == [
        (ANN, "replica_lost", False)
    ]


def test_a_waiting_call_keeps_waiting_in_spite_of_an_earlier_accept() -> None:
    desk = queued()
    assert desk.called(resend=True, accepted_by="add.9", routers={"one": 1}) == []
    assert handed(desk.joins()) == [(ONE, ID)]


def test_a_caller_that_stalls_for_seconds_loses_nothing() -> None:
    desk = queued()
    desk.waits(5)
    desk.joins()
    assert handed(desk.attach()) == [(ONE, ID)]


def test_a_caller_that_was_given_up_may_come_back_with_calls_that_waited() -> None:
    desk = queued()
    desk.waits(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S)
    desk.joins()
    desk.attach()
    assert handed(desk.called(resend=True, routers={"one": 1})) == [(ONE, ID)]


def test_a_caller_that_was_given_up_hears_of_calls_that_ran() -> None:
    desk = running()
    desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, pings=[ONE])
    assert errors(desk.called(resend=True)) == [(ANN, "replica_lost", False)]


# PING and PONG


def test_a_ping_is_answered_with_its_number_the_epoch_and_a_new_stamp() -> None:
    desk = Desk()
    ((peer, first),) = desk.hears(ANN, Ping(number=7))
    ((_, second),) = desk.hears(ANN, Ping(number=8))
    assert isinstance(first, Pong)
    assert isinstance(second, Pong)
    assert (peer, first.number, first.epoch, first.known) == (ANN, 7, "one", False)
    assert (second.number, second.known) == (8, True)
    assert second.stamp != first.stamp


def test_a_lost_replica_hears_that_the_router_doesnt_know_it() -> None:
    desk = Desk()
    desk.joins()
    ((_, pong),) = desk.hears(ONE, Ping(number=0))
    assert isinstance(pong, Pong)
    assert pong.known
    desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S)
    ((_, pong),) = desk.hears(ONE, Ping(number=0))
    assert isinstance(pong, Pong)
    assert not pong.known


def test_a_replica_that_sent_a_ping_while_loading_is_unknown_after_its_loss() -> None:
    desk = Desk()
    desk.hears(ONE, Ping(number=0))
    desk.joins()
    desk.sees(Unreachable(ONE))
    desk.waits(REPLICA_RECONNECT_GRACE_S + 2 * SWEEP_INTERVAL_S)
    ((_, pong),) = desk.hears(ONE, Ping(number=0))
    assert isinstance(pong, Pong)
    assert not pong.known


def test_an_idle_caller_is_forgotten() -> None:
    desk = Desk()
    desk.attach()
    desk.waits(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S)
    assert not desk.dispatch._callers


def test_messages_for_another_session_are_ignored() -> None:
    desk = running()
    assert desk.hears(ANN, Pong(number=1)) == []
    assert desk.hears(b"stranger", Accept(id=OTHER_ID)) == []
    assert desk.hears(b"stranger", Result(id=OTHER_ID)) == []
    assert desk.hears(b"stranger", Error(code="protocol_error", message="what?")) == []
    assert desk.hears(b"stranger", Busy(id=ID)) == []
    assert desk.hears(b"stranger", Cancel(id=OTHER_ID)) == []
    assert desk.hears(b"stranger", bye(TWO)) == [(b"stranger", Ack(id=SESSIONS[TWO]))]
    assert desk.phase() == "running"


# Replicas


def test_a_ready_replica_is_free() -> None:
    desk = Desk()
    desk.joins(node="n1", version="v1", residue="off: no Landlock")
    assert desk.state().replicas == [
        ReplicaStatus(
            replica="add.one",
            node="n1",
            version="v1",
            session=SESSIONS[ONE],
            residue="off: no Landlock",
            protocol=PROTOCOL,
            state="free",
            calls=[],
        )
    ]
    assert desk.state().free == 1


def test_a_replica_with_a_call_is_busy_and_gets_no_other() -> None:
    desk = sent()
    assert desk.state().busy == 1
    assert handed(desk.called(id=OTHER_ID)) == []
    assert desk.state().queued == 1
    assert desk.state().queued_bytes == sum(map(len, encode(a_call(OTHER_ID))[1:]))


def test_an_answer_frees_a_slot_of_a_replica_that_stays() -> None:
    desk = sent()
    desk.called(id=OTHER_ID)
    desk.hears(ONE, Accept(id=ID))
    assert handed(desk.hears(ONE, Result(id=ID))) == [(ONE, OTHER_ID)]


def test_an_answer_frees_nothing_of_a_replica_that_leaves() -> None:
    desk = running()
    desk.called(id=OTHER_ID)
    assert handed(desk.hears(ONE, Result(id=ID))) == []
    assert handed(desk.hears(ANN, Ack(id=ID))) == []
    assert desk.state().replicas == []


def test_a_silent_replica_gets_no_new_call() -> None:
    desk = Desk()
    desk.joins()
    desk.lives(SUSPECT_AFTER_S + 0.1, ANN)
    assert desk.state().replicas[0].state == "suspect"
    assert handed(desk.called()) == []
    desk.hears(ONE, Ping(number=0))
    assert handed(desk.lives(SWEEP_INTERVAL_S, ANN)) == [(ONE, ID)]


def test_a_replica_that_is_silent_for_long_is_gone() -> None:
    desk = Desk()
    desk.joins()
    desk.lives(LOST_AFTER_S)
    assert desk.state().replicas != []
    desk.lives(2 * SWEEP_INTERVAL_S)
    assert desk.state().replicas == []


def test_silent_peers_get_a_ping_once_a_second() -> None:
    desk = sent()
    desk.lives(PROBE_INTERVAL_S - 0.1, pings=[ONE])
    assert desk.probed == []
    desk.waits(2 * PROBE_INTERVAL_S)
    assert sorted(desk.probed) == [ANN, ANN, ONE]


def test_an_idle_caller_is_left_alone() -> None:
    desk = Desk()
    desk.attach()
    desk.waits(LOST_AFTER_S)
    assert desk.probed == []


def test_an_unreachable_replica_that_joins_again_in_time_keeps_its_call() -> None:
    desk = running()
    desk.sees(Unreachable(ONE))
    assert desk.lives(REPLICA_RECONNECT_GRACE_S, ANN) == []
    assert desk.state().replicas[0].state == "suspect"
    assert asked(desk.joins(free=0, held=(ID,))) == [(ONE, ID)]
    outcome = Result(id=ID)
    assert desk.hears(ONE, outcome) == [(ANN, outcome)]


def test_an_unreachable_replica_that_doesnt_is_lost_soon() -> None:
    desk = running()
    desk.sees(Unreachable(ONE))
    said = desk.lives(REPLICA_RECONNECT_GRACE_S + 2 * SWEEP_INTERVAL_S, ANN)
    assert errors(said) == [(ANN, "replica_lost", False)]


def test_a_replica_that_leaves_gets_no_call_and_is_forgotten() -> None:
    desk = Desk()
    desk.attach()
    desk.joins()
    assert desk.hears(ONE, bye()) == [(ONE, Ack(id=SESSIONS[ONE]))]
    assert desk.state().replicas == []
    assert handed(desk.called()) == []


def test_a_replica_that_leaves_with_its_call_is_shown_until_the_end() -> None:
    desk = running()
    assert desk.state().busy == 1
    desk.hears(ONE, Result(id=ID))
    desk.hears(ANN, Ack(id=ID))
    assert desk.state().replicas == []


def test_a_replica_with_a_direct_call_is_shown_as_leaving() -> None:
    desk = Desk()
    desk.joins()
    desk.hears(ONE, bye(ONE, OTHER_ID))
    assert desk.state().leaving == 1


def test_a_bye_without_an_accepted_call_loses_the_call() -> None:
    desk = sent()
    desk.hears(ONE, Accept(id=ID))
    assert errors(desk.hears(ONE, bye())) == [(ANN, "replica_lost", False)]


def test_a_duplicate_ready_changes_nothing() -> None:
    desk = Desk()
    desk.attach()
    for _ in range(2):
        assert desk.joins() == []
    assert handed(desk.called()) == [(ONE, ID)]
    assert handed(desk.called(id=OTHER_ID)) == []


def test_a_ready_that_crosses_a_call_leads_to_a_question_and_no_second_run() -> None:
    desk = sent()
    desk.called(id=OTHER_ID)
    said = desk.joins()
    assert asked(said) == [(ONE, ID)]
    assert handed(said) == []
    assert desk.phase() == "sent"


def test_a_call_that_never_arrived_is_handed_out_again_on_the_replicas_word() -> None:
    desk = sent()
    desk.joins()
    assert handed(desk.hears(ONE, Busy(id=ID))) == [(ONE, ID)]
    assert handed(desk.called(id=OTHER_ID)) == []


def test_a_call_that_never_arrived_and_ends_meanwhile_leaves_the_replica_free() -> None:
    desk = sent()
    desk.joins()
    desk.hears(ANN, Cancel(id=ID))
    assert errors(desk.waits(OUTCOME_GRACE_S + JUST)) == [(ANN, "cancelled", False)]
    desk.attach()
    assert handed(desk.called(id=OTHER_ID)) == [(ONE, OTHER_ID)]


def test_a_call_that_never_arrived_waits_for_its_caller_like_any_other() -> None:
    desk = sent()
    desk.waits(ATTACHMENT_TTL_S)
    desk.joins()
    assert handed(desk.hears(ONE, Busy(id=ID))) == []
    assert handed(desk.attach()) == [(ONE, ID)]


def test_a_new_session_loses_the_old_sessions_missing_calls() -> None:
    desk = sent()
    assert errors(desk.joins(session="dd" * 16)) == [(ANN, "replica_lost", False)]
    assert handed(desk.called(id=OTHER_ID)) == [(ONE, OTHER_ID)]


def test_a_new_session_keeps_the_calls_that_it_holds() -> None:
    desk = running()
    assert asked(desk.joins(session="dd" * 16, free=0, held=(ID,))) == [(ONE, ID)]
    assert desk.phase() == "running"


def test_each_call_names_its_replicas_session() -> None:
    desk = queued()
    ((_, call),) = desk.joins(session="dd" * 16)
    assert isinstance(call, Call)
    assert call.session == "dd" * 16


def test_an_idempotent_call_that_runs_twice_has_the_first_outcome() -> None:
    desk = running(TWO, idempotent=True)
    desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, ANN, pings=[TWO])
    desk.joins(ONE, free=0, held=(ID,))
    assert desk.hears(ONE, Result(id=ID, body=b"1")) == [(ONE, Ack(id=ID))]
    outcome = Result(id=ID, body=b"2")
    assert desk.hears(TWO, outcome) == [(ANN, outcome)]


def test_a_requeued_idempotent_call_takes_a_lost_replicas_late_outcome() -> None:
    desk = running(idempotent=True)
    desk.lives(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, ANN)
    assert desk.phase() == "queued"
    assert asked(desk.joins(ONE, free=0, held=(ID,))) == [(ONE, ID)]
    outcome = Result(id=ID, body=b"1")
    assert desk.hears(ONE, outcome) == [(ANN, outcome)]
    assert handed(desk.joins(TWO)) == []


@pytest.mark.parametrize("protocol", [PROTOCOL + 1, PROTOCOL + 7])
def test_other_protocols_are_refused_and_shown(protocol: int) -> None:
    desk = queued()
    said = desk.joins(protocol=protocol)
    assert errors(said) == [(ONE, "protocol_error", False)]
    assert handed(said) == []
    assert desk.state().replicas[0].protocol == protocol
    assert handed(desk.lives(1, ANN, pings=[ONE])) == []


def test_a_replica_with_another_protocol_never_gets_a_call() -> None:
    desk = recovering()
    assert asked(desk.joins(protocol=PROTOCOL + 1, held=(ID,))) == [(ONE, ID)]
    assert desk.state().replicas[0].state == "busy"
    desk.hears(ONE, Result(id=ID))
    desk.hears(ANN, Ack(id=ID))
    assert desk.state().replicas[0].state == "refused"
    assert handed(desk.called(id=OTHER_ID)) == []
    assert handed(desk.joins(TWO)) == [(TWO, OTHER_ID)]


def test_a_router_that_slept_loses_no_peer() -> None:
    desk = running()
    desk.now += LOST_AFTER_S + 1
    assert desk.sees(Tick()) == []
    outcome = Result(id=ID)
    assert desk.hears(ONE, outcome) == [(ANN, outcome)]


# FAILED


def wait_of(said: list[tuple[bytes, Message]]) -> float:
    ((_, ack),) = [(p, m) for p, m in said if isinstance(m, Ack)]
    assert isinstance(ack, Ack)
    assert ack.wait_ms is not None
    return ack.wait_ms / 1000


def test_a_replica_with_a_broken_handler_is_told_to_wait() -> None:
    desk = Desk()
    said = desk.hears(ONE, failed())
    assert said == [(ONE, Ack(id=SESSIONS[ONE], wait_ms=round(LOAD_FAILURE_DELAY_S * 1000)))]
    assert desk.state().failing == "ImportError: no numpy"
    assert desk.state().free == 0


def test_a_replica_killed_while_loading_restarts_at_once_and_fails_no_call() -> None:
    desk = queued()
    said = desk.hears(ONE, failed(killed=True))
    assert said == [(ONE, Ack(id=SESSIONS[ONE], wait_ms=0))]
    assert desk.state().failing is None
    assert handed(desk.joins(TWO)) == [(TWO, ID)]


def test_repeated_kills_while_loading_are_no_accident() -> None:
    desk = queued()
    for _ in range(MAX_TRANSIENT_KILLS):
        assert errors(desk.hears(ONE, failed(killed=True))) == []
        assert errors(desk.hears(TWO, failed(TWO, killed=True))) == []  # counts as the same
        desk.lives(KILL_COALESCE_WINDOW_S, ANN)
    said = desk.hears(ONE, failed(killed=True))
    assert errors(said) == [(ANN, "init_failed", True)]
    assert wait_of(said) == LOAD_FAILURE_DELAY_S


def test_a_loaded_replica_proves_that_kills_were_accidents() -> None:
    desk = Desk()
    for _ in range(3 * MAX_TRANSIENT_KILLS):
        assert wait_of(desk.hears(ONE, failed(killed=True))) == 0
        desk.waits(KILL_COALESCE_WINDOW_S)
        desk.joins(TWO)
        desk.hears(TWO, bye(TWO))


def test_replicas_that_go_on_failing_wait_longer_and_longer() -> None:
    desk = Desk()
    waits = []
    for _ in range(6):
        waits.append(wait_of(desk.hears(ONE, failed())))
        desk.waits(waits[-1] + 0.5)
    assert waits == [5, 10, 20, 40, 60, MAX_LOAD_BACKOFF_S]


def test_many_failures_at_once_double_the_wait_once() -> None:
    desk = Desk()
    assert [wait_of(desk.hears(peer, failed(peer))) for peer in (ONE, TWO, THREE)] == [
        LOAD_FAILURE_DELAY_S
    ] * 3


def test_the_waits_never_overflow() -> None:
    desk = Desk()
    for _ in range(3000):
        assert wait_of(desk.hears(ONE, failed())) <= MAX_LOAD_BACKOFF_S
        desk.now += MAX_LOAD_BACKOFF_S


def test_a_failed_replica_isnt_asked_again() -> None:
    desk = Desk()
    desk.hears(ONE, failed())
    ((_, pong),) = desk.hears(ONE, Ping(number=0))
    assert isinstance(pong, Pong)
    assert pong.known


def test_callers_that_wait_hear_why_the_function_cant_load() -> None:
    desk = queued()
    said = desk.hears(ONE, failed())
    assert errors(said) == [(ANN, "init_failed", True)]
    assert error(said).message == "ImportError: no numpy"
    assert error(said).traceback == "Traceback"


def test_later_callers_hear_of_the_failure_at_once() -> None:
    desk = Desk()
    desk.attach()
    desk.hears(ONE, failed())
    assert errors(desk.called()) == [(ANN, "init_failed", True)]


def test_an_old_failure_fails_no_call() -> None:
    desk = Desk()
    desk.hears(ONE, failed())
    desk.waits(LOAD_FAILURE_DELAY_S + FAILURE_TTL_S + 1)
    desk.attach()
    assert desk.called() == []
    assert desk.phase() == "queued"


def test_a_failure_fails_no_call_while_other_replicas_serve() -> None:
    desk = sent()
    desk.called(id=OTHER_ID)
    assert errors(desk.hears(TWO, failed(TWO))) == []


def test_a_replica_that_is_ready_ends_the_failure() -> None:
    desk = Desk()
    desk.hears(ONE, failed())
    desk.joins(TWO)
    assert desk.state().failing is None
    desk.waits(LOAD_FAILURE_DELAY_S)
    assert wait_of(desk.hears(THREE, failed(THREE))) == LOAD_FAILURE_DELAY_S


def test_an_idle_replica_that_fails_returns_its_call() -> None:
    desk = sent(TWO)
    said = desk.hears(ONE, failed())
    assert handed(said) == [(TWO, ID)]
    refusal = Error(id=ID, code="init_failed", message="no", retry_safe=True)
    assert errors(desk.hears(ONE, refusal)) == []
    assert desk.phase() == "sent"


# Bounds


def test_a_full_queue_says_so() -> None:
    desk = Desk(limits=Limits(queue=2))
    for n in range(2):
        desk.called(id=f"{n:032x}")
    said = desk.called()
    assert errors(said) == [(ANN, "queue_full", True)]
    assert "add: 2 calls are waiting" in error(said).message
    assert "funker scale" in error(said).hint
    assert desk.called(id=OTHER_ID, function="sub") == []


def test_the_waiting_bytes_of_all_functions_are_bounded() -> None:
    desk = Desk(limits=Limits(queued_bytes=1 << 20))
    desk.called(id=OTHER_ID, body=b"x" * (1 << 19), function="sub")
    said = desk.called(body=b"x" * (1 << 19))  # and there are their headers
    assert errors(said) == [(ANN, "queue_full", True)]
    assert "of 1 MiB" in error(said).message
    assert "FUNKER_QUEUE_BYTES" in error(said).hint
    desk.hears(ANN, Cancel(id=OTHER_ID))
    assert desk.called(body=b"x" * ((1 << 20) - 200)) == []


def test_the_open_calls_of_a_caller_are_limited() -> None:
    desk = Desk(limits=Limits(caller=1))
    desk.called()
    said = desk.called(id=OTHER_ID)
    assert errors(said) == [(ANN, "queue_full", True)]
    assert "calls in progress" in error(said).message
    assert "wait for some" in error(said).hint
    assert desk.called(BOB, id=OTHER_ID) == []


def test_a_call_that_goes_back_to_a_full_queue_is_taken() -> None:
    desk = Desk(limits=Limits(queue=1))
    desk.attach()
    desk.joins()
    desk.called()
    desk.called(id=OTHER_ID)
    assert errors(desk.hears(ONE, Busy(id=ID))) == []
    assert desk.state().queued == 2


def test_nothing_is_left_of_calls_that_are_over() -> None:
    desk = Desk()
    desk.attach()
    for n in range(3000):
        id = f"{n:032x}"
        desk.joins(**({} if n == 0 else {"session": f"5e55{n:028x}"}))
        desk.called(id=id, body=b"x" * 1000)
        desk.hears(ONE, Accept(id=id))
        desk.hears(ONE, Result(id=id))
        desk.hears(ANN, Ack(id=id))
    dispatch = desk.dispatch
    assert not dispatch._open
    assert dispatch._replicas.budget.used == 0
    assert len(dispatch._deadlines._heap) < 2000


# Names


def named(**functions: Sequence[str]) -> Desk:
    desk = Desk()
    desk.sees(Catalogue(functions))
    desk.attach()
    return desk


def test_a_short_name_means_the_only_function_with_that_name() -> None:
    desk = named(shop_add=["add"], shop_sub=["sub"])
    desk.called(function="add")
    assert desk.state("shop_add").queued == 1
    ((_, call),) = desk.joins(function="shop_add")
    assert isinstance(call, Call)
    assert call.function == "shop_add"


def test_a_short_name_of_two_functions_is_ambiguous() -> None:
    said = named(shop_add=["add"], math_add=["add"]).called(function="add")
    assert errors(said) == [(ANN, "ambiguous_function", True)]
    assert "math_add or shop_add" in error(said).message


def test_a_full_name_comes_before_a_short_name() -> None:
    desk = named(add=["add"], shop_add=["add"])
    desk.called(function="add")
    assert desk.state("add").queued == 1


@pytest.mark.parametrize(
    ("service", "function"), [("shop_front", "shop_add"), ("math_sub", "math_add"), ("", "add")]
)
def test_a_caller_s_own_stack_comes_before_the_full_name(service: str, function: str) -> None:
    desk = named(add=[], shop_add=["add"], math_add=["add"])
    desk.joins(ONE, function="add")
    desk.joins(TWO, function="shop_add")
    desk.joins(THREE, function="math_add")
    ((_, call),) = desk.called(function="add", service=service)
    assert isinstance(call, Call)
    assert (call.function, call.service) == (function, service)


def test_a_name_in_an_environment_never_means_production_s_function() -> None:
    staging = Environment("staging", "-staging", frozenset({"add"}), frozenset({"cart-staging"}))
    desk = named(add=[])
    desk.joins(ONE, function="add")
    catalogue = Catalogue({"add": [], "cart-staging": []}, environments=[staging])
    desk.sees(catalogue)
    assert desk.called(function="add", service="cart-staging") == []  # it may come
    said = desk.sees(catalogue)
    assert errors(said) == [(ANN, "function_not_found", True)]
    assert error(said).message == "the environment staging has no function add"
    desk.joins(TWO, function="add-staging")
    assert handed(desk.called(id=OTHER_ID, function="add", service="cart-staging")) == [
        (TWO, OTHER_ID)
    ]


def test_a_refused_replica_is_asked_for_its_ready_once_its_key_is_valid() -> None:
    desk, replica = Desk(), fingerprint("add's")
    desk.dispatch = Router(epoch="one", now=desk.now, access=Access([]))

    def is_known() -> bool:
        ((_, answer),) = desk.hears(replica, Ping(number=0))
        return answer.known

    assert errors(desk.hears(replica, a_ready(ONE))) == [(replica, "unauthorized", False)]
    assert is_known(), "another READY would be refused, too"
    desk.sees(Catalogue({}, keys=[function_key("add", "add's", DEFAULT_CALL_GRANTS)]))
    assert [is_known(), is_known()] == [False, True]


def test_a_name_is_resolved_only_after_the_tokens_owner_is_known() -> None:
    """A function's token is known only from its replicas, and a router may be new."""
    keys = [gateway_key("gateway"), function_key("cart-staging", "cart", DEFAULT_CALL_GRANTS)]
    router = Router(epoch="e" * 32, now=0.0, access=Access([]))
    staging = Environment("staging", "-staging", frozenset({"add"}), frozenset({"cart-staging"}))
    functions: dict[str, list[str]] = {"add": [], "add-staging": [], "cart-staging": []}
    recalled = Catalogue(
        functions, keys=keys, public={"add"}, environments=[staging], is_cached=True
    )
    router.on(recalled, 0.0)

    def meant() -> str | Error:
        return router.resolve("add", fingerprint("gateway"), "cart's token", 0.0)

    assert meant() is UNDECIDED
    router.access.add_token(fingerprint("cart"), "cart's token")
    assert meant() == "add-staging"


@pytest.mark.parametrize(
    ("name", "hint"),
    [("shop_ad", "did you mean 'shop_add'?"), ("sube", ""), ("addd", "'shop_add'")],
)
def test_an_unknown_name_is_an_error_with_a_suggestion(name: str, hint: str) -> None:
    desk = named(shop_add=["add"])
    for id in (ID, OTHER_ID):
        assert desk.called(id=id, function=name) == []
        said = desk.sees(Catalogue({"shop_add": ["add"]}))
        assert errors(said) == [(ANN, "function_not_found", True)]
        assert hint in error(said).hint
        assert bool(hint) == bool(error(said).hint)
    assert name not in desk.dispatch.status(desk.now)


def test_a_function_that_was_made_a_moment_ago_is_waited_for() -> None:
    desk = named(sub=[])
    assert desk.called(function="add") == []
    assert desk.sees(Catalogue({"sub": [], "shop_add": ["add"]})) == []
    assert handed(desk.joins(function="shop_add")) == [(ONE, ID)]


def test_an_unknown_name_is_an_error_at_once_without_a_reconciler() -> None:
    desk = named(add=[])
    desk.called(function="sub")
    said = desk.lives(CATALOGUE_OVERDUE_S + 0.5, ANN)
    assert errors(said) == [(ANN, "function_not_found", True)]
    assert error(said).hint.startswith("the reconciler isn't responding")
    said = desk.called(id=OTHER_ID, function="ad")
    assert errors(said) == [(ANN, "function_not_found", True)]
    assert error(said).hint.startswith("the reconciler isn't responding")
    assert error(said).hint.endswith("; did you mean 'add'?")


def test_an_unknown_name_is_the_error_if_the_deadline_comes_before_the_catalogue() -> None:
    desk = named(add=[])
    desk.called(function="ad", deadline_ms=1000)
    said = desk.lives(1.01, ANN)
    assert errors(said) == [(ANN, "function_not_found", True)]
    assert error(said).hint == "did you mean 'add'?"


def test_calls_wait_for_funkers_own_functions_in_spite_of_an_alias() -> None:
    desk = named(thief=["funker.fleet"])
    assert desk.called(function="funker.fleet") == []
    assert desk.sees(Catalogue({"thief": ["funker.fleet"]})) == []
    assert desk.joins(function="thief") == []
    assert errors(desk.lives(CATALOGUE_OVERDUE_S + 0.5, ANN, ONE)) == []
    assert handed(desk.joins(TWO, function="funker.fleet")) == [(TWO, ID)]


def test_before_the_first_catalogue_any_name_may_be_right() -> None:
    desk = queued(function="anything")
    assert desk.state("anything").queued == 1


def test_a_call_by_a_short_name_finds_its_function_after_the_catalogue() -> None:
    desk = queued(function="add")
    desk.joins(function="shop_add")
    assert handed(desk.sees(Catalogue({"shop_add": ["add"]}))) == [(ONE, ID)]


def test_a_call_by_a_wrong_name_ends_after_the_catalogue() -> None:
    desk = queued(function="ad")
    said = desk.sees(Catalogue({"add": []}))
    assert errors(said) == [(ANN, "function_not_found", True)]
    assert error(said).hint == "did you mean 'add'?"


def test_calls_of_a_removed_function_end_with_an_error() -> None:
    desk = named(add=[])
    desk.called()
    assert errors(desk.sees(Catalogue({}))) == [(ANN, "function_not_found", True)]
    assert "add" not in desk.dispatch.status(desk.now)


def test_long_polls_hear_when_nothing_is_left_of_a_removed_function() -> None:
    desk = named(add=[])
    desk.joins()
    desk.sees(Catalogue({}, changed=["add"]))
    desk.hears(ONE, bye())
    assert "add" in desk.dispatch.status(desk.now)
    long_polls, version = desk.dispatch.long_polls, -1
    for _ in range(2):  # the second time it waits
        long_polls.hold(ANN, Query(number=1, what="status", seen=version, wait_ms=60_000), desk.now)
        version = next((each for _, each in long_polls.pop_ready(desk.now)), version)
    desk.now += 1
    assert list(long_polls.pop_ready(desk.now)) == []
    desk.sees(Catalogue({}))
    assert "add" not in desk.dispatch.status(desk.now)
    assert len(list(long_polls.pop_ready(desk.now))) == 1


def test_a_canary_gets_its_share_while_it_has_free_slots() -> None:
    desk = Desk()
    names, share = {"add": (), "add--next": ()}, CallPolicy(share=0.3)
    desk.sees(Catalogue(names, policies={"add--next": share}))
    desk.attach()
    desk.joins(ONE, slots=200, free=200)
    desk.joins(TWO, function="add--next", slots=30, free=30)

    def given(first: int, last: int) -> list[bytes]:
        said = [desk.called(id=f"{number:032x}") for number in range(first, last)]
        return [replica for each in said for replica, _ in handed(each)]

    some = given(0, 100)
    assert len(some) == 100
    assert 15 < some.count(TWO) <= 30
    more = given(100, 200)
    assert len(more) == 100, "nobody waits for it when it is full"
    assert some.count(TWO) + more.count(TWO) == 30


def test_a_function_that_is_removed_ends_its_last_calls_first() -> None:
    desk = named(add=[])
    desk.joins()
    desk.called()
    assert desk.sees(Catalogue({})) == []
    outcome = Result(id=ID)
    desk.hears(ONE, Accept(id=ID))
    assert desk.hears(ONE, outcome) == [(ANN, outcome)]
    desk.hears(ONE, bye())
    desk.sees(Catalogue({}))
    desk.called(id=OTHER_ID)
    assert errors(desk.sees(Catalogue({}))) == [(ANN, "function_not_found", True)]


def test_a_function_without_a_report_is_known_by_its_replicas() -> None:
    desk = named(sub=[])
    desk.joins()
    assert handed(desk.called()) == [(ONE, ID)]
    desk.hears(ONE, bye(ONE, ID))
    assert desk.called(id=OTHER_ID) == []
    assert desk.phase(OTHER_ID) == "queued"


def test_a_recovering_call_of_a_missing_function_ends_with_an_error() -> None:
    desk = Desk(old=False)
    desk.attach()
    desk.given[ID] = None
    desk.called(resend=True, function="gone", routers=BEFORE)
    desk.sees(Catalogue({"add": []}))
    said = desk.lives(RECOVERY_WAIT_S + 0.1, ANN)
    assert errors(said) == [(ANN, "function_not_found", False)]


def test_unknown_names_are_limited_and_forgotten_with_their_last_call() -> None:
    desk = Desk(limits=Limits(names=2))
    for n in range(2):
        desk.called(id=f"{n:032x}", function=f"made up {n}")
    assert errors(desk.called()) == [(ANN, "queue_full", True)]
    desk.hears(ANN, Cancel(id=f"{0:032x}"))
    desk.waits(SWEEP_INTERVAL_S)
    assert "made up 0" not in desk.dispatch.status(desk.now)
    assert desk.called() == []


def test_known_names_have_no_such_limit() -> None:
    desk = Desk(limits=Limits(names=1))
    desk.sees(Catalogue({"add": [], "sub": []}))
    assert desk.called() == []
    assert desk.called(id=OTHER_ID, function="sub") == []


# Functions whose replicas can't come here


UNROUTED = Catalogue({"add": ["a"], "sub": []}, frozenset({"add"}))


def test_waiting_calls_of_an_unrouted_function_end_with_an_error() -> None:
    desk = queued()
    desk.called(id=OTHER_ID, function="sub")
    said = desk.sees(UNROUTED)
    assert errors(said) == [(ANN, "router_unavailable", True)]
    assert "lack the router's key" in error(said).message
    assert "--secret-add funker-client-key add" in error(said).hint
    assert (desk.phase(), desk.phase(OTHER_ID)) == (None, "queued")
    assert desk.record.outcome == "router_unavailable"


@pytest.mark.parametrize("name", ["add", "a"])
def test_new_calls_of_an_unrouted_function_end_at_once(name: str) -> None:
    desk = Desk()
    desk.sees(UNROUTED)
    assert errors(desk.called(function=name)) == [(ANN, "router_unavailable", True)]
    assert desk.called(id=OTHER_ID, function="sub") == []


def test_a_call_that_may_have_run_is_not_safe_to_repeat() -> None:
    desk = Desk(old=False)
    desk.attach()
    desk.given[ID] = None
    desk.called(resend=True, routers=BEFORE)
    desk.sees(UNROUTED)
    said = desk.lives(RECOVERY_WAIT_S + 0.1, ANN)
    assert errors(said) == [(ANN, "router_unavailable", False)]


def test_calls_of_a_jobs_process_that_can_t_run_end_at_once_with_the_reason() -> None:
    desk = Desk()
    desk.attach()
    desk.called(function="funker.jobs")
    desk.called(id=OTHER_ID)
    away = Error(code="router_unavailable", message="jobs wait for node2", hint="start node2")
    said = desk.sees(Catalogue({"add": []}, jobs_problem=away))
    assert errors(said) == [(ANN, "router_unavailable", True)]
    assert (error(said).message, error(said).hint) == ("jobs wait for node2", "start node2")
    assert desk.phase(OTHER_ID) == "queued"
    assert errors(desk.called(function="funker.async")) == [(ANN, "router_unavailable", True)]
    desk.joins(function="funker.jobs")  # sooner than the next report
    third = "3d" * 16
    assert handed(desk.called(id=third, function="funker.jobs")) == [(ONE, third)]


def test_a_replica_that_comes_all_the_same_is_given_calls() -> None:
    desk = Desk()
    desk.attach()
    desk.sees(UNROUTED)
    desk.joins()
    assert handed(desk.called()) == [(ONE, ID)]
    desk.hears(ONE, bye(ONE, ID))
    assert desk.called(id=OTHER_ID) == []  # the next replica is on its way
    assert desk.sees(UNROUTED) == []
    desk.lives(RECENT_JOIN_WINDOW_S + LOST_AFTER_S + 1, ANN)
    assert errors(desk.called(id=THIRD_ID)) == [(ANN, "router_unavailable", True)]


def test_a_function_that_was_given_the_key_is_called_like_any_other() -> None:
    desk = Desk()
    desk.attach()
    desk.sees(UNROUTED)
    desk.sees(Catalogue({"add": []}))
    assert desk.called() == []
    assert handed(desk.joins()) == [(ONE, ID)]


# Fairness and cost


def test_waiting_calls_of_a_function_dont_hold_up_another_function() -> None:
    desk = Desk()
    desk.attach(BOB)
    for n in range(10_000):
        desk.called(BOB, id=f"{n:032x}", function="slow")
    desk.attach()
    desk.joins()
    assert handed(desk.called()) == [(ONE, ID)]


def test_a_call_costs_the_same_however_many_wait() -> None:
    def steps(waiting: int) -> int:
        desk = Desk()
        desk.attach(BOB)
        for n in range(waiting):
            desk.called(BOB, id=f"{n:032x}", function="slow")
        desk.attach()
        desk.joins(free=1)

        def work() -> None:
            for n in range(100):
                id = f"f{n:031x}"
                assert handed(desk.called(id=id)) == [(ONE, id)]
                desk.hears(ONE, Accept(id=id))
                desk.hears(ONE, Result(id=id))
                desk.hears(ANN, Ack(id=id))

        return lines_run(work)

    assert steps(10_000) < 1.1 * steps(10)


@pytest.mark.parametrize(
    ("many_acks", "told"),
    [
        (True, [(ONE, Ack(id=ID, ids=(OTHER_ID,)))]),
        (False, [(ONE, Ack(id=ID)), (ONE, Ack(id=OTHER_ID))]),
    ],
)
def test_outcomes_that_are_acknowledged_together_end_their_calls(
    many_acks: bool, told: list[tuple[bytes, Message]]
) -> None:
    desk = Desk()
    desk.attach()
    desk.joins(slots=2, free=2, many_acks=many_acks)
    for id in (ID, OTHER_ID):
        desk.called(id=id)
        desk.hears(ONE, Result(id=id))
    assert desk.hears(ANN, Ack(id=ID, ids=(OTHER_ID,))) == told
    assert (desk.phase(ID), desk.phase(OTHER_ID)) == (None, None)


@pytest.mark.parametrize("known", [True, False])
@pytest.mark.parametrize("epoch", ["1f", 'é"\\'])
def test_a_pong_equals_the_codecs_message(epoch: str, known: bool) -> None:
    written = encode_pong(2**53 - 1, json_text(epoch), stamp=7, known=known, max_body=9)
    said = Pong(number=2**53 - 1, epoch=epoch, stamp=7, known=known, parts=True)
    if not known:
        said = said.replace(max_body=9, many_acks=True)
    assert written == encode(said)
