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
from tests.unit.router.core.harness import (
    CALLER,
    DEADLINE_S,
    EARLIER_ROUTERS,
    ID,
    OTHER_CALLER,
    OTHER_ID,
    REPLICA_1,
    REPLICA_2,
    REPLICA_3,
    SESSIONS,
    THIRD_ID,
    RouterHarness,
    a_call,
    a_ready,
    bye,
    dispatched,
    error,
    errors,
    load_failed,
    queried,
    with_acknowledged_call,
    with_answered_call,
    with_queued_call,
    with_recovering_call,
    with_running_call,
    with_sent_call,
)
from tests.unit.steps import lines_run

EPSILON_S = 1e-6


# QUEUED


def test_a_queued_call_goes_to_a_replica_that_becomes_free() -> None:
    router = with_queued_call()
    ready = a_ready()
    ((peer, call),) = router.receive(REPLICA_1, ready)
    assert peer == REPLICA_1
    assert call == a_call(session=ready.session)
    assert router.phase() == "sent"


def test_a_call_goes_at_once_to_the_longest_idle_replica() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.join_replica(REPLICA_1)
    router.join_replica(REPLICA_2)
    assert dispatched(router.submit_call()) == [(REPLICA_1, ID)]
    assert dispatched(router.submit_call(id=OTHER_ID)) == [(REPLICA_2, OTHER_ID)]
    assert dispatched(router.submit_call(id=THIRD_ID)) == []


def test_a_replica_gets_the_remaining_time() -> None:
    router = with_queued_call()
    router.advance_with_pings(20, CALLER)
    ((_, call),) = router.join_replica()
    assert isinstance(call, Call)
    assert call.deadline_ms == 40_000


def test_queued_calls_go_out_first_come_first_served() -> None:
    router = with_queued_call()
    router.submit_call(id=OTHER_ID)
    router.submit_call(id=THIRD_ID)
    assert dispatched(router.join_replica(free=2)) == [(REPLICA_1, ID), (REPLICA_1, OTHER_ID)]


def test_a_queued_call_that_is_cancelled_ends_at_once_and_never_ran() -> None:
    router = with_queued_call()
    assert errors(router.receive(CALLER, Cancel(id=ID))) == [(CALLER, "cancelled", True)]
    assert router.status().queued == 0
    assert router.last_record.outcome == "cancelled"
    assert dispatched(router.join_replica()) == []


def test_a_queued_call_ends_at_its_deadline_without_a_run() -> None:
    router = with_queued_call()
    assert errors(router.advance_with_pings(DEADLINE_S - 0.01, CALLER)) == []
    ended = error(router.advance_with_pings(0.02, CALLER))
    assert (ended.code, ended.retry_safe) == ("deadline_exceeded", True)
    assert "waited 60 s in the queue; 0 replicas" in ended.message
    assert ended.hint
    assert dispatched(router.join_replica()) == []


def test_a_queued_call_without_its_caller_never_runs() -> None:
    router = with_queued_call()
    assert router.advance(LOST_AFTER_S + SWEEP_INTERVAL_S + EPSILON_S) == []
    assert router.status().queued == 0
    assert router.last_record.message == "its caller is gone"
    assert dispatched(router.join_replica()) == []


def test_a_job_s_call_outlives_its_caller_for_keep_ms_and_no_longer() -> None:
    router = with_running_call(keep_ms=30_000)
    assert router.advance_with_pings(30, replicas=[REPLICA_1]) == []
    assert router.phase() == "running"
    # The caller's next process resends the call.
    assert queried(router.submit_call(OTHER_CALLER, id=ID, resend=True)) == [(REPLICA_1, ID)]
    assert router.receive(REPLICA_1, Result(id=ID)) == [(OTHER_CALLER, Result(id=ID))]

    router = with_running_call(keep_ms=30_000)
    assert (REPLICA_1, Cancel(id=ID)) in router.advance_with_pings(
        30 + LOST_AFTER_S + SWEEP_INTERVAL_S, replicas=[REPLICA_1]
    )


def test_a_job_s_outcome_may_be_acknowledged_by_another_caller() -> None:
    router = with_answered_call(keep_ms=600_000)
    assert router.receive(OTHER_CALLER, Ack(id=ID)) == [(REPLICA_1, Ack(id=ID))]
    assert router.phase() is None
    assert with_answered_call().receive(OTHER_CALLER, Ack(id=ID)) == []


def test_a_job_s_call_does_not_delay_the_detection_of_a_lost_replica() -> None:
    router = with_queued_call(keep_ms=600_000)
    router.join_replica(free=2, slots=2)
    router.submit_call(OTHER_CALLER, id=OTHER_ID)
    ended = router.advance_with_pings(3 * LOST_AFTER_S, OTHER_CALLER)
    assert errors(ended) == [(OTHER_CALLER, "replica_lost", False)]
    assert router.phase() is None


def test_a_timeout_of_a_builtin_function_blames_the_controller_and_not_replicas() -> None:
    router = RouterHarness()
    router.submit_call(function="funker.jobs", deadline_ms=1000)
    ended = error(router.advance_with_pings(1.1, CALLER))
    assert "a controller component" in ended.message
    assert "replicas" not in ended.message + ended.hint


def test_a_call_without_a_deadline_gets_the_default() -> None:
    router = with_queued_call(deadline_ms=None)
    assert errors(router.advance_with_pings(119, CALLER)) == []
    assert errors(router.advance_with_pings(2, CALLER)) == [(CALLER, "deadline_exceeded", True)]


# SENT


def test_an_accept_reaches_the_caller_and_the_call_is_running() -> None:
    router = with_sent_call()
    accept = Accept(id=ID, replica="add.one")
    assert router.receive(REPLICA_1, accept) == [(CALLER, accept)]
    assert router.phase() == "running"


def test_a_busy_replica_puts_the_call_back_at_the_head_of_the_queue() -> None:
    router = with_sent_call()
    router.submit_call(id=OTHER_ID)
    assert router.receive(REPLICA_1, Busy(id=ID)) == []
    assert router.phase() == "queued"
    assert dispatched(router.join_replica(REPLICA_2)) == [(REPLICA_2, ID)]
    assert dispatched(router.join_replica(REPLICA_3)) == [(REPLICA_3, OTHER_ID)]


def test_a_busy_one_shot_replica_gets_no_call_before_its_next_ready() -> None:
    router = with_queued_call()
    router.join_replica(once=True)
    router.receive(REPLICA_1, Busy(id=ID))
    assert dispatched(router.advance_with_pings(5, CALLER, replicas=[REPLICA_1])) == []
    assert dispatched(router.join_replica(once=True)) == [(REPLICA_1, ID)]


def test_a_bye_without_the_call_returns_the_call_to_the_head_of_the_queue() -> None:
    router = with_sent_call(REPLICA_2)
    assert dispatched(router.receive(REPLICA_1, bye())) == [(REPLICA_2, ID)]
    assert router.receive(REPLICA_1, Busy(id=ID)) == [], (
        "the BUSY for the crossing CALL changes nothing"
    )
    assert router.phase() == "sent"


def test_a_bye_with_the_call_leaves_the_call_in_the_replica() -> None:
    router = with_sent_call(REPLICA_2)
    assert router.receive(REPLICA_1, bye(REPLICA_1, ID)) == [
        (REPLICA_1, Ack(id=SESSIONS[REPLICA_1]))
    ]
    assert router.phase() == "sent"


def test_a_one_shot_replica_gets_no_call_after_its_outcome() -> None:
    router = with_queued_call()
    router.join_replica(once=True)
    router.submit_call(id=OTHER_ID)
    assert dispatched(router.receive(REPLICA_1, Result(id=ID))) == []
    assert dispatched(router.join_replica(REPLICA_2, once=True)) == [(REPLICA_2, OTHER_ID)]


def test_a_one_shot_replica_gets_another_call_after_a_refusal() -> None:
    router = with_queued_call()
    router.join_replica(once=True)
    router.submit_call(id=OTHER_ID)
    refusal = Error(id=ID, code="deadline_exceeded", message="late", retry_safe=True)
    assert dispatched(router.receive(REPLICA_1, refusal)) == [(REPLICA_1, OTHER_ID)]


def test_a_call_too_large_for_the_replica_ends_and_the_next_call_gets_its_slot() -> None:
    router = with_queued_call(body=b"12345")
    router.submit_call(id=OTHER_ID, body=b"1234")
    sent = router.join_replica(max_body=4)
    assert errors(sent) == [(CALLER, "payload_too_large", True)]
    assert error(sent).message == "the body has 5 bytes, the limit of add is 4"
    assert dispatched(sent) == [(REPLICA_1, OTHER_ID)]


def test_a_replica_without_a_body_limit_gets_that_of_its_function() -> None:
    router = RouterHarness()
    policy = CallPolicy(max_body=4)
    router.feed(Catalogue({"add": ()}, policies={"add": policy}))
    router.attach_caller()
    router.join_replica()
    assert errors(router.submit_call(body=b"12345")) == [(CALLER, "payload_too_large", True)]
    assert dispatched(router.submit_call(id=OTHER_ID, body=b"1234")) == [(REPLICA_1, OTHER_ID)]


def test_a_replica_gets_the_smaller_of_the_caller_s_and_the_router_s_result_limits() -> None:
    limit = Limits().body
    for requested, expected in ((0, limit), (limit + 1, limit), (100, 100)):
        router = with_queued_call(max_answer=requested)
        ((_, call),) = router.join_replica(max_body=limit + 1)
        assert call.max_answer == expected


def test_a_call_that_could_not_be_sent_goes_to_another_replica_at_once() -> None:
    router = with_sent_call(REPLICA_2)
    assert dispatched(router.feed(Unreachable(REPLICA_1, ID))) == [(REPLICA_2, ID)]
    assert router.status().replicas[0].state != "free"


def test_a_lost_replica_loses_its_call() -> None:
    router = with_sent_call(REPLICA_2)
    sent = router.advance_with_pings(
        LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, CALLER, replicas=[REPLICA_2]
    )
    assert errors(sent) == [(CALLER, "replica_lost", False)]
    assert "may have run" in error(sent).message
    assert dispatched(sent) == []


def test_an_idempotent_call_runs_again_after_its_replica_is_lost() -> None:
    router = with_sent_call(REPLICA_2, idempotent=True)
    sent = router.advance_with_pings(
        LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, CALLER, replicas=[REPLICA_2]
    )
    assert dispatched(sent) == [(REPLICA_2, ID)]
    (call,) = [m for _, m in sent if isinstance(m, Call)]
    assert call.attempt == 2
    router.receive(CALLER, Cancel(id=ID))
    router.advance(OUTCOME_GRACE_S + EPSILON_S)
    assert router.last_record.attempt == 2


def test_a_sent_call_that_is_cancelled_is_cancelled_at_the_replica() -> None:
    router = with_sent_call()
    assert router.receive(CALLER, Cancel(id=ID)) == [(REPLICA_1, Cancel(id=ID))]
    assert router.receive(CALLER, Cancel(id=ID)) == []
    assert errors(router.receive(REPLICA_1, Busy(id=ID))) == [(CALLER, "cancelled", True)]


def test_a_refusal_is_an_outcome_and_frees_the_replica() -> None:
    router = with_sent_call()
    refusal = Error(id=ID, code="payload_too_large", message="too much", retry_safe=True)
    assert router.receive(REPLICA_1, refusal) == [(CALLER, refusal)]
    assert router.status().free == 0
    router.receive(CALLER, Ack(id=ID))
    assert router.status().free == 1
    assert dispatched(router.submit_call(id=OTHER_ID)) == [(REPLICA_1, OTHER_ID)]


def test_a_refusal_frees_the_replica_for_the_next_call() -> None:
    router = with_sent_call()
    router.submit_call(id=OTHER_ID)
    refusal = Error(id=ID, code="payload_too_large", message="too much", retry_safe=True)
    assert dispatched(router.receive(REPLICA_1, refusal)) == [(REPLICA_1, OTHER_ID)]


@pytest.mark.parametrize("is_late", [False, True])
def test_a_one_shot_replica_whose_hook_has_failed_gets_no_other_call(is_late) -> None:
    router = with_queued_call()
    router.join_replica(once=True)
    if is_late:
        router.receive(CALLER, Cancel(id=ID))
        router.advance(OUTCOME_GRACE_S + EPSILON_S)
        router.attach_caller()
    router.submit_call(id=OTHER_ID)
    failure = Error(id=ID, code="init_failed", message="a hook has failed", retry_safe=True)
    assert dispatched(router.receive(REPLICA_1, failure) + router.receive(CALLER, Ack(id=ID))) == []
    assert dispatched(router.join_replica(REPLICA_2)) == [(REPLICA_2, OTHER_ID)]


def test_a_refusal_that_comes_after_the_end_frees_the_replica_too() -> None:
    router = with_sent_call()
    router.receive(CALLER, Cancel(id=ID))
    router.advance(OUTCOME_GRACE_S + EPSILON_S)
    router.receive(
        REPLICA_1, Error(id=ID, code="payload_too_large", message="too much", retry_safe=True)
    )
    router.attach_caller()
    assert dispatched(router.submit_call(id=OTHER_ID)) == [(REPLICA_1, OTHER_ID)]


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
    router = with_running_call()
    assert router.receive(REPLICA_1, outcome) == [(CALLER, outcome)]
    assert router.phase() == "answered"


def test_the_log_has_an_outcome_with_its_times() -> None:
    router = with_queued_call()
    router.advance_with_pings(1, CALLER)
    router.join_replica()
    router.advance_with_pings(0.5, CALLER)
    router.receive(REPLICA_1, Accept(id=ID))
    router.advance_with_pings(0.25, CALLER)
    router.receive(REPLICA_1, Result(id=ID, replica="add.one"))
    assert router.last_record == CallRecord(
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


@pytest.mark.parametrize("start", [with_sent_call, with_running_call])
def test_the_log_has_the_run_time_of_a_call_with_a_lost_replica(start) -> None:
    router = start(REPLICA_2)
    assert (
        errors(
            router.advance_with_pings(
                LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, CALLER, replicas=[REPLICA_2]
            )
        )
        != []
    )
    assert (router.last_record.outcome, router.last_record.queue_ms) == ("replica_lost", 0)
    assert (router.last_record.start_ms or 0) + (
        router.last_record.run_ms or 0
    ) >= LOST_AFTER_S * 1000


def test_the_log_has_the_run_time_of_an_earlier_routers_call() -> None:
    router = RouterHarness()
    router.join_replica(free=0, held=(ID,))
    router.attach_caller()
    router.submit_call(resend=True)
    router.receive(REPLICA_1, Result(id=ID, replica="add.one", times={"run": 25_000}))
    assert (router.last_record.outcome, router.last_record.run_ms) == ("ok", 25_000)


def test_the_log_has_an_error_with_its_output() -> None:
    router = with_running_call()
    code, tail = "function_error", "printed"
    router.receive(
        REPLICA_1, Error(id=ID, code=code, message="no", replica="add.one", output_tail=tail)
    )
    record = router.last_record
    assert (record.outcome, record.output, record.message) == (code, tail, "no")


def test_the_log_has_a_calls_output() -> None:
    router = with_acknowledged_call()
    assert router.receive(REPLICA_1, Output(id=ID, text="hello\n")) == []
    assert router.logged_output == [LogOutput(REPLICA_1, ID, "hello\n")]


def test_a_cancelled_running_call_ends_with_its_replica_s_outcome() -> None:
    router = with_running_call()
    assert router.receive(CALLER, Cancel(id=ID)) == [(REPLICA_1, Cancel(id=ID))]
    outcome = Error(id=ID, code="cancelled", message="the caller cancelled it")
    assert router.receive(REPLICA_1, outcome) == [(CALLER, outcome)]


def test_a_cancelled_call_with_a_silent_replica_ends_after_the_grace() -> None:
    router = with_running_call()
    router.receive(CALLER, Cancel(id=ID))
    assert errors(router.advance(OUTCOME_GRACE_S - EPSILON_S)) == []
    assert errors(router.advance(2 * EPSILON_S)) == [(CALLER, "cancelled", False)]


def test_a_running_call_past_its_deadline_waits_for_its_replica_s_outcome() -> None:
    router = with_running_call()
    assert (
        errors(
            router.advance_with_pings(
                DEADLINE_S + OUTCOME_GRACE_S - 0.01, CALLER, replicas=[REPLICA_1]
            )
        )
        == []
    )
    outcome = Error(id=ID, code="deadline_exceeded", message="the caller's deadline passed")
    assert router.receive(REPLICA_1, outcome) == [(CALLER, outcome)]


def test_a_replica_silent_past_the_deadline_gets_a_cancel() -> None:
    router = with_running_call()
    sent = router.advance_with_pings(
        DEADLINE_S + OUTCOME_GRACE_S + 0.01, CALLER, replicas=[REPLICA_1]
    )
    assert sent == [
        (REPLICA_1, Cancel(id=ID)),
        (CALLER, error(sent)),
    ]
    assert error(sent).code == "deadline_exceeded"


def test_a_running_call_without_its_caller_is_stopped() -> None:
    router = with_running_call()
    assert router.advance_with_pings(LOST_AFTER_S + SWEEP_INTERVAL_S, replicas=[REPLICA_1]) == [
        (REPLICA_1, Cancel(id=ID))
    ]
    assert router.phase() is None
    late = Error(id=ID, code="cancelled", message="the caller cancelled it")
    assert router.receive(REPLICA_1, late) == [(REPLICA_1, Ack(id=ID))]


def test_a_partitioned_router_queries_the_outcome_when_caller_and_replica_return() -> None:
    router = with_running_call()
    assert router.advance_with_pings(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S) == []
    assert router.phase() is None
    router.join_replica(free=0, held=(ID,))
    assert queried(router.submit_call(resend=True)) == [(REPLICA_1, ID)]
    assert router.receive(REPLICA_1, Result(id=ID)) == [(CALLER, Result(id=ID))]


def test_a_replica_s_timeout_restarts_when_its_caller_returns_from_the_same_partition() -> None:
    router = with_running_call()
    router.advance_with_pings(LOST_AFTER_S - 0.5)
    assert errors(router.advance_with_pings(LOST_AFTER_S - 0.5, CALLER)) == []
    router.join_replica(free=0, held=(ID,))
    assert router.receive(REPLICA_1, Result(id=ID)) == [(CALLER, Result(id=ID))]


def test_a_caller_s_timeout_restarts_when_its_replica_returns_from_the_same_partition() -> None:
    router = with_running_call()
    router.advance_with_pings(LOST_AFTER_S - 0.5)
    assert router.advance_with_pings(3, replicas=[REPLICA_1]) == []
    assert queried(router.submit_call(resend=True)) == [(REPLICA_1, ID)]
    assert router.receive(REPLICA_1, Result(id=ID)) == [(CALLER, Result(id=ID))]


@pytest.mark.parametrize("partition_s", [LOST_AFTER_S - 1, 3 * LOST_AFTER_S])
@pytest.mark.parametrize("is_caller_first", [False, True])
@pytest.mark.parametrize("is_answered", [False, True])
@pytest.mark.parametrize("does_caller_return", [False, True])
def test_a_caller_has_time_to_reconnect_after_its_replica_has_joined_again(
    partition_s: float, is_caller_first: bool, is_answered: bool, does_caller_return: bool
) -> None:
    """After a partition, a call may still arrive on a connection that the caller has closed."""
    router = with_running_call()
    router.advance(partition_s)
    returns = [
        lambda: router.submit_call(resend=True),
        lambda: router.join_replica(free=0, held=(ID,)),
    ]
    for peer_returns in returns if is_caller_first else reversed(returns):
        peer_returns()
    if is_answered:
        router.receive(REPLICA_1, Result(id=ID))
    router.feed(Unreachable(CALLER))

    assert router.advance_with_pings(LOST_AFTER_S - 1, replicas=[REPLICA_1]) == []

    if does_caller_return:
        assert queried(router.submit_call(resend=True)) == [(REPLICA_1, ID)]
        assert router.receive(REPLICA_1, Result(id=ID)) == [(CALLER, Result(id=ID))]
    else:
        stop = Ack(id=ID) if is_answered else Cancel(id=ID)
        assert router.advance_with_pings(2, replicas=[REPLICA_1]) == [(REPLICA_1, stop)]


def test_a_caller_that_stays_silent_has_its_call_stopped() -> None:
    router = with_running_call()
    router.advance_with_pings(LOST_AFTER_S - 0.5)
    assert router.advance_with_pings(LOST_AFTER_S + 1, replicas=[REPLICA_1]) == [
        (REPLICA_1, Cancel(id=ID))
    ]


@pytest.mark.parametrize("idempotent", [False, True])
def test_a_stopped_call_runs_again_only_if_idempotent(
    idempotent: bool,
) -> None:
    router = with_running_call(idempotent=idempotent)
    router.advance_with_pings(LOST_AFTER_S + SWEEP_INTERVAL_S, replicas=[REPLICA_1])
    router.receive(REPLICA_1, Error(id=ID, code="cancelled", message="the caller cancelled it"))
    router.join_replica(REPLICA_2)
    router.attach_caller()
    sent = router.submit_call(resend=True, idempotent=idempotent) + router.advance_with_pings(
        5, CALLER, replicas=[REPLICA_2]
    )
    assert errors(sent) == ([] if idempotent else [(CALLER, "replica_lost", False)])
    assert dispatched(sent) == ([(REPLICA_2, ID)] if idempotent else [])


def test_a_running_call_with_a_lost_replica_may_have_run() -> None:
    router = with_running_call(REPLICA_2)
    sent = router.advance_with_pings(
        LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, CALLER, replicas=[REPLICA_2]
    )
    assert errors(sent) == [(CALLER, "replica_lost", False)]


def test_a_running_idempotent_call_runs_again_after_its_replica_is_lost() -> None:
    router = with_running_call(REPLICA_2, idempotent=True)
    assert dispatched(
        router.advance_with_pings(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, CALLER, replicas=[REPLICA_2])
    ) == [(REPLICA_2, ID)]


def test_a_running_call_is_lost_if_its_replica_replies_busy() -> None:
    assert errors(with_running_call().receive(REPLICA_1, Busy(id=ID))) == [
        (CALLER, "replica_lost", False)
    ]


def test_messages_about_a_call_from_other_replicas_are_ignored() -> None:
    router = with_running_call(REPLICA_2)
    assert router.receive(REPLICA_2, Accept(id=ID)) == []
    assert router.receive(REPLICA_2, Busy(id=ID)) == []
    assert router.receive(REPLICA_2, Result(id=ID, body=b"4")) == [(REPLICA_2, Ack(id=ID))]
    assert router.phase() == "running"


def test_the_router_keeps_a_running_calls_large_body_only_for_a_retry() -> None:
    body = b"x" * (MAX_RETAINED_MESSAGE_BYTES + 1)
    for idempotent, kept in ((True, body), (False, None)):
        router = with_running_call(body=body, idempotent=idempotent)
        assert router.core._open[ID].message.body == kept


# ANSWERED


def test_the_callers_acknowledgement_reaches_the_replica_and_ends_the_call() -> None:
    router = with_answered_call()
    assert router.receive(CALLER, Ack(id=ID)) == [(REPLICA_1, Ack(id=ID))]
    assert router.phase() is None


def test_another_callers_acknowledgement_is_ignored() -> None:
    router = with_answered_call()
    assert router.receive(OTHER_CALLER, Ack(id=ID)) == []
    assert router.phase() == "answered"


def test_a_resent_call_gets_its_result_from_the_replica_again() -> None:
    router = with_answered_call()
    assert queried(router.submit_call(resend=True, accepted_by="add.one")) == [(REPLICA_1, ID)]
    again = Result(id=ID, replica="add.one", body=b"3")
    assert router.receive(REPLICA_1, again) == [(CALLER, again)]
    assert len(router.records) == 1


def test_a_resent_call_gets_its_error_from_the_router_again() -> None:
    outcome = Error(id=ID, code="function_error", message="ValueError: no")
    assert with_answered_call(outcome).submit_call(resend=True) == [(CALLER, outcome)]


def test_the_router_acknowledges_an_outcome_for_a_lost_caller() -> None:
    router = with_answered_call()
    assert router.advance_with_pings(LOST_AFTER_S + SWEEP_INTERVAL_S, replicas=[REPLICA_1]) == [
        (REPLICA_1, Ack(id=ID))
    ]
    assert router.phase() is None


def test_the_router_acknowledges_an_unacknowledged_outcome_after_the_deadline() -> None:
    router = with_answered_call()
    assert (
        router.advance_with_pings(DEADLINE_S + OUTCOME_GRACE_S - 0.01, CALLER, replicas=[REPLICA_1])
        == []
    )
    assert router.advance_with_pings(0.02, CALLER, replicas=[REPLICA_1]) == [
        (REPLICA_1, Ack(id=ID))
    ]
    assert router.phase() is None


def test_losing_a_replica_after_its_result_changes_nothing() -> None:
    router = with_answered_call()
    assert router.advance_with_pings(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, CALLER) == []
    assert router.receive(CALLER, Ack(id=ID)) == []
    assert router.phase() is None


def test_a_resent_call_fails_if_its_result_was_lost_with_the_replica() -> None:
    router = with_answered_call()
    router.advance_with_pings(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, CALLER)
    assert errors(router.submit_call(resend=True)) == [(CALLER, "replica_lost", False)]


def test_the_result_of_a_lost_replica_that_rejoins_is_forwarded_again() -> None:
    router = with_answered_call()
    router.advance_with_pings(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, CALLER)
    assert queried(router.join_replica(free=0, held=(ID,))) == [(REPLICA_1, ID)]
    again = Result(id=ID, replica="add.one", body=b"3")
    assert router.receive(REPLICA_1, again) == [(CALLER, again)]


# Done


def test_a_late_outcome_is_acknowledged_and_dropped() -> None:
    assert with_acknowledged_call().receive(REPLICA_1, Result(id=ID)) == [(REPLICA_1, Ack(id=ID))]


def test_a_late_duplicate_starts_nothing() -> None:
    router = with_acknowledged_call()
    router.join_replica(REPLICA_2)
    assert router.submit_call() == []
    assert router.submit_call(resend=True) == []


def test_a_caller_that_missed_the_routers_error_gets_the_error_again() -> None:
    router = with_sent_call()
    router.feed(Unreachable(REPLICA_1))
    assert errors(
        router.advance_with_pings(REPLICA_RECONNECT_GRACE_S + 2 * SWEEP_INTERVAL_S, CALLER)
    ) == [(CALLER, "replica_lost", False)]
    assert errors(router.submit_call(resend=True)) == [(CALLER, "replica_lost", False)]


def test_an_ended_call_is_forgotten_after_its_ttl() -> None:
    router = with_acknowledged_call()
    router.advance(ENDED_CALL_TTL_S + 2 * SWEEP_INTERVAL_S)
    assert ID not in router.core._calls.ended


def test_a_replica_with_an_ended_call_gets_a_cancel_and_an_ack() -> None:
    router = with_acknowledged_call()
    assert router.join_replica(REPLICA_2, free=0, held=(ID,)) == [
        (REPLICA_2, Cancel(id=ID)),
        (REPLICA_2, Ack(id=ID)),
    ]


# RECOVERING


def test_a_call_that_a_replica_holds_already_is_claimed_and_queried() -> None:
    router = RouterHarness(is_established=False)
    router.join_replica(free=0, held=(ID,))
    assert queried(router.submit_call(resend=True, accepted_by="add.one")) == [(REPLICA_1, ID)]
    assert router.phase() == "running"


@pytest.mark.parametrize("function", ["add", "short"])
def test_a_call_is_claimed_by_a_replica_that_comes_later(function: str) -> None:
    router = with_recovering_call(function=function)
    assert queried(router.join_replica(free=0, held=(ID,))) == [(REPLICA_1, ID)]
    outcome = Result(id=ID, body=b"3")
    assert router.receive(REPLICA_1, outcome) == [(CALLER, outcome)]
    assert router.last_record.function == "add"


@pytest.mark.parametrize("first", [Accept(id=ID), Result(id=ID, body=b"3")])
def test_a_replica_claims_a_call_with_an_accept_or_a_result(first: Message) -> None:
    router = with_recovering_call()
    router.join_replica(REPLICA_2, free=0)
    router.receive(REPLICA_1, a_ready(free=0))
    assert router.receive(REPLICA_1, first) == [(CALLER, first)]
    assert router.phase() in ("running", "answered")
    assert (
        dispatched(
            router.advance_with_pings(RECOVERY_WAIT_S + 1, CALLER, replicas=[REPLICA_1, REPLICA_2])
        )
        == []
    )


def test_a_recovering_call_is_not_dispatched() -> None:
    router = with_recovering_call()
    assert router.join_replica() == []
    assert (
        dispatched(router.advance_with_pings(RECOVERY_WAIT_S - 0.01, CALLER, replicas=[REPLICA_1]))
        == []
    )


def test_a_call_that_no_router_has_dispatched_is_dispatched_at_once() -> None:
    router = RouterHarness(is_established=False)
    router.attach_caller()
    router.join_replica()
    assert dispatched(router.submit_call(resend=True, routers=EARLIER_ROUTERS)) == [(REPLICA_1, ID)]


def test_a_call_in_the_dispatch_log_is_queried_at_its_connected_replica() -> None:
    router = RouterHarness(is_established=False)
    router.dispatch_log[ID] = Dispatch(REPLICA_1, router.now)
    router.attach_caller()
    router.join_replica()
    assert queried(router.submit_call(resend=True, routers=EARLIER_ROUTERS)) == [(REPLICA_1, ID)]
    assert dispatched(router.receive(REPLICA_1, Busy(id=ID))) == [(REPLICA_1, ID)], (
        "it never arrived there"
    )


def test_a_call_dispatched_long_ago_is_lost_if_its_replica_has_forgotten_the_call() -> None:
    router = RouterHarness()
    router.dispatch_log[ID] = Dispatch(REPLICA_1, router.now - GUARANTEED_RETENTION_S - 1)
    router.attach_caller()
    router.join_replica()
    router.submit_call(resend=True, routers=EARLIER_ROUTERS)
    assert errors(router.receive(REPLICA_1, Busy(id=ID))) == [(CALLER, "replica_lost", False)]


def test_a_recovering_call_waits_for_the_replica_in_the_dispatch_log() -> None:
    router = RouterHarness(is_established=False)
    router.dispatch_log[ID] = Dispatch(REPLICA_2, router.now)
    router.attach_caller()
    router.join_replica(REPLICA_1)
    assert router.submit_call(resend=True, routers=EARLIER_ROUTERS) == []
    assert (
        dispatched(router.advance_with_pings(RECOVERY_WAIT_S, CALLER, replicas=[REPLICA_1])) == []
    )
    assert queried(router.join_replica(REPLICA_2)) == [(REPLICA_2, ID)]


def test_a_call_is_lost_sooner_if_its_replica_was_replaced() -> None:
    router = RouterHarness(is_established=False)
    router.dispatch_log[ID] = Dispatch(REPLICA_2, router.now)
    router.feed(Catalogue({"add": []}, desired_replicas={"add": 1}))
    router.attach_caller()
    router.join_replica(REPLICA_1)
    router.submit_call(resend=True, routers=EARLIER_ROUTERS)
    assert (
        errors(
            router.advance_with_pings(REPLACED_REPLICA_WAIT_S - 0.01, CALLER, replicas=[REPLICA_1])
        )
        == []
    )
    assert errors(router.advance_with_pings(RECHECK_INTERVAL_S, CALLER, replicas=[REPLICA_1])) == [
        (CALLER, "replica_lost", False)
    ]


def test_repeated_resends_do_not_extend_the_wait_for_a_lost_replica() -> None:
    router = RouterHarness(is_established=False)
    router.dispatch_log[ID] = Dispatch(REPLICA_2, router.now)
    router.attach_caller()
    sent = []
    for _ in range(int(LOST_AFTER_S) + 1):
        sent += router.submit_call(
            resend=True, routers=EARLIER_ROUTERS
        ) + router.advance_with_pings(1, CALLER)
    assert ("replica_lost", False) in [failure[1:] for failure in errors(sent)]


def test_a_call_logged_as_abandoned_is_lost_at_once() -> None:
    router = RouterHarness(is_established=False)
    router.dispatch_log[ID] = ABANDONED
    router.attach_caller()
    router.join_replica()
    assert errors(router.submit_call(resend=True, routers=EARLIER_ROUTERS)) == [
        (CALLER, "replica_lost", False)
    ]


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
    router = RouterHarness(is_established=False)
    router.advance_with_pings(age, replicas=[REPLICA_1])
    router.attach_caller()
    router.join_replica()
    router.dispatch_log[ID] = None
    router.submit_call(resend=True, idempotent=True, routers=EARLIER_ROUTERS)
    assert dispatched(router.advance_with_pings(window - 0.01, CALLER, replicas=[REPLICA_1])) == []
    assert dispatched(router.advance_with_pings(0.02, CALLER, replicas=[REPLICA_1])) == [
        (REPLICA_1, ID)
    ]


def test_after_the_recovery_window_calls_are_dispatched_in_their_order() -> None:
    router = with_recovering_call(idempotent=True)
    for id in (OTHER_ID, THIRD_ID):
        router.dispatch_log[id] = None
        router.submit_call(id=id, resend=True, idempotent=True, routers=EARLIER_ROUTERS)
    router.submit_call(id="4d" * 16)
    router.advance_with_pings(RECOVERY_WAIT_S + 0.01, CALLER)
    assert dispatched(router.join_replica(free=4)) == [
        (REPLICA_1, ID),
        (REPLICA_1, OTHER_ID),
        (REPLICA_1, THIRD_ID),
        (REPLICA_1, "4d" * 16),
    ]


def test_after_the_recovery_window_a_call_that_was_accepted_is_lost() -> None:
    router = with_recovering_call(accepted_by="add.9")
    assert errors(router.advance_with_pings(LOST_AFTER_S - 0.01, CALLER)) == []
    sent = router.advance_with_pings(0.02, CALLER)
    assert errors(sent) == [(CALLER, "replica_lost", False)]
    assert "the replica add.9 had accepted the call" in error(sent).message


def test_a_call_that_was_accepted_may_be_claimed_after_the_recovery_window() -> None:
    router = with_recovering_call(accepted_by="add.9")
    router.advance_with_pings(RECOVERY_WAIT_S + 1, CALLER)
    router.join_replica(held=(ID,))
    assert router.phase() == "running"
    assert errors(router.advance_with_pings(LOST_AFTER_S, CALLER, replicas=[REPLICA_1])) == []


def test_after_the_recovery_window_an_idempotent_call_is_run_again() -> None:
    router = with_recovering_call(accepted_by="add.9", idempotent=True)
    router.join_replica()
    assert dispatched(
        router.advance_with_pings(RECOVERY_WAIT_S + 0.01, CALLER, replicas=[REPLICA_1])
    ) == [(REPLICA_1, ID)]


def test_new_calls_are_dispatched_while_others_recover() -> None:
    router = with_recovering_call()
    router.join_replica()
    assert dispatched(router.submit_call(id=OTHER_ID)) == [(REPLICA_1, OTHER_ID)]


def test_a_recovering_call_that_is_cancelled_ends_and_may_have_run() -> None:
    router = with_recovering_call()
    assert errors(router.receive(CALLER, Cancel(id=ID))) == [(CALLER, "cancelled", False)]


def test_a_recovering_call_may_have_run_at_its_deadline() -> None:
    router = with_recovering_call(deadline_ms=1000)
    assert errors(router.advance_with_pings(1.01, CALLER)) == [(CALLER, "deadline_exceeded", False)]


def test_a_recovering_call_without_its_caller_is_dropped() -> None:
    router = with_recovering_call()
    router.feed(Unreachable(CALLER))
    assert router.advance(CALLER_RECONNECT_GRACE_S + 2 * SWEEP_INTERVAL_S) == []
    assert router.phase() is None


def test_a_result_is_not_acknowledged_before_its_caller_resends_the_call() -> None:
    router = RouterHarness(is_established=False)
    router.join_replica(free=0, held=(ID,))
    assert router.receive(REPLICA_1, Result(id=ID)) == []
    assert router.advance_with_pings(LOST_AFTER_S - 0.5, replicas=[REPLICA_1]) == []
    assert queried(router.submit_call(resend=True)) == [(REPLICA_1, ID)]


def test_an_unclaimed_orphan_is_stopped_and_acknowledged() -> None:
    router = RouterHarness(is_established=False)
    router.join_replica(free=0, held=(ID,))
    sent = router.advance_with_pings(
        GUARANTEED_RETENTION_S + 2 * SWEEP_INTERVAL_S, replicas=[REPLICA_1]
    )
    assert sent == [(REPLICA_1, Cancel(id=ID)), (REPLICA_1, Ack(id=ID))]
    assert errors(router.submit_call(resend=True)) == [(CALLER, "replica_lost", False)]


def test_a_call_that_was_cancelled_during_a_change_of_routers_is_stopped() -> None:
    router = RouterHarness(is_established=False)
    router.join_replica(free=0, held=(ID,))
    assert router.receive(CALLER, Cancel(id=ID)) == [(REPLICA_1, Cancel(id=ID))]


def test_a_one_shot_replica_is_soon_released_from_a_delivered_result() -> None:
    """The caller acknowledged the result to the dead router, and has exited."""
    router = RouterHarness(is_established=False)
    router.dispatch_log[ID] = Dispatch(REPLICA_1, router.now, completed=True)
    router.join_replica(once=True, free=0, held=(ID,))
    assert (
        router.advance_with_pings(
            FORWARDED_OUTCOME_RETENTION_S - SWEEP_INTERVAL_S, replicas=[REPLICA_1]
        )
        == []
    )
    sent = router.advance_with_pings(3 * SWEEP_INTERVAL_S, replicas=[REPLICA_1])
    assert sent == [(REPLICA_1, Cancel(id=ID)), (REPLICA_1, Ack(id=ID))]


def test_a_completed_call_has_run_even_if_its_replica_has_forgotten_the_call() -> None:
    router = RouterHarness(is_established=False)
    router.dispatch_log[ID] = Dispatch(REPLICA_1, router.now, completed=True)
    router.attach_caller()
    router.join_replica()
    assert queried(router.submit_call(resend=True, routers=EARLIER_ROUTERS)) == [(REPLICA_1, ID)]
    assert errors(router.receive(REPLICA_1, Busy(id=ID))) == [(CALLER, "replica_lost", False)]


def test_a_forwarded_result_is_logged_as_completed_only_for_a_one_shot_replica() -> None:
    for once in (True, False):
        router = RouterHarness()
        router.attach_caller()
        router.join_replica(once=once)
        router.submit_call()
        actions = router.core.on(read_event(REPLICA_1, encode(Result(id=ID))), router.now)
        assert (LogDispatch(ID, REPLICA_1, completed=True) in actions) is once


def test_a_job_s_call_keeps_running_for_keep_ms_after_a_router_restart() -> None:
    router = RouterHarness(is_established=False)
    router.join_replica(free=0, held=(ID,), keep_ms=600_000)
    assert (REPLICA_1, Cancel(id=ID)) not in router.advance_with_pings(
        600 - SWEEP_INTERVAL_S, replicas=[REPLICA_1]
    )
    assert (REPLICA_1, Cancel(id=ID)) in router.advance_with_pings(
        2 * SWEEP_INTERVAL_S, replicas=[REPLICA_1]
    )


def test_a_call_that_was_meant_for_another_router_is_ignored() -> None:
    """The call was sent just before a connection broke, and came over the next connection."""
    router = RouterHarness()
    router.attach_caller()
    router.join_replica()
    assert router.submit_call(session="another one") == []
    assert router.phase() is None
    assert dispatched(router.submit_call(session="one")) == [(REPLICA_1, ID)]


def test_routers_of_different_epochs_use_different_stamp_ranges() -> None:
    stamps = {Router(epoch=f"{n:032x}", now=0.0).stamp >> 16 for n in range(100)}
    assert len(stamps) == 100, "the ranges overlap"


def test_a_call_is_dispatched_again_only_after_both_it_and_its_query_are_refused() -> None:
    """The second BUSY must not count as the reply to the next attempt, which runs meanwhile."""
    router = RouterHarness()
    router.attach_caller()
    router.join_replica()
    assert dispatched(router.submit_call()) == [(REPLICA_1, ID)]
    assert queried(router.submit_call(resend=True)) == [(REPLICA_1, ID)]
    busy = Busy(id=ID, session=SESSIONS[REPLICA_1])
    assert (
        dispatched(
            router.receive(REPLICA_1, busy)
            + router.advance_with_pings(1, CALLER, replicas=[REPLICA_1])
        )
        == []
    )
    assert dispatched(
        router.receive(REPLICA_1, busy) + router.advance_with_pings(1, CALLER, replicas=[REPLICA_1])
    ) == [(REPLICA_1, ID)]


def test_a_query_lost_with_its_connection_does_not_block_the_call() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.join_replica(link=1)
    router.submit_call()
    assert queried(router.submit_call(resend=True)) == [(REPLICA_1, ID)]
    assert queried(router.join_replica(link=2)) == [(REPLICA_1, ID)]
    assert dispatched(router.receive(REPLICA_1, Busy(id=ID, session=SESSIONS[REPLICA_1]))) == [
        (REPLICA_1, ID)
    ]


def test_a_second_ready_on_the_same_connection_keeps_all_queries_pending() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.join_replica(link=1)
    router.submit_call()
    assert queried(router.join_replica(link=2)) == [(REPLICA_1, ID)]
    assert queried(router.join_replica(link=2)) == [(REPLICA_1, ID)]
    busy = Busy(id=ID, session=SESSIONS[REPLICA_1])
    assert dispatched(router.receive(REPLICA_1, busy)) == []
    assert dispatched(
        router.receive(REPLICA_1, busy) + router.advance_with_pings(1, CALLER, replicas=[REPLICA_1])
    ) == [(REPLICA_1, ID)]


def test_a_call_is_logged_as_abandoned_before_its_replica_gets_the_ack() -> None:
    """The caller may miss the error, and resend the call to the next router."""
    router = with_running_call()
    assert errors(router.advance_with_pings(LOST_AFTER_S + SWEEP_INTERVAL_S, CALLER)) == [
        (CALLER, "replica_lost", False)
    ]
    actions = router.core.on(read_event(REPLICA_1, encode(Result(id=ID))), router.now)
    assert actions == [LogDispatch(ID, ABANDONED.peer), Send(REPLICA_1, Ack(id=ID))]
    actions = router.core.on(read_event(REPLICA_1, encode(a_ready(held=(ID,)))), router.now)
    assert actions == [
        Send(REPLICA_1, Cancel(id=ID)),
        LogDispatch(ID, ABANDONED.peer),
        Send(REPLICA_1, Ack(id=ID)),
    ]


def test_a_requeued_call_is_logged_as_not_dispatched() -> None:
    """Otherwise the next router would look for the call in the replica of the last log entry."""
    for denial in (Busy(id=ID, session=SESSIONS[REPLICA_1]), bye(REPLICA_1)):
        actions = with_sent_call().core.on(read_event(REPLICA_1, encode(denial)), 2000.0)
        assert LogDispatch(ID, NOT_DISPATCHED.peer) in actions


def test_the_dispatch_log_is_read_again_after_a_replica_joins() -> None:
    """The last router may have told the replica to forget the call just before."""
    router = RouterHarness(is_established=False)
    router.attach_caller()
    router.dispatch_log[ID] = Dispatch(REPLICA_1, router.now)
    router.submit_call(resend=True, routers=EARLIER_ROUTERS)
    router.now += 1
    router.dispatch_log[ID] = None
    joined_at = router.now
    router.join_replica()
    router.advance_with_pings(RECHECK_INTERVAL_S, CALLER, replicas=[REPLICA_1])
    assert router.log_read_after >= joined_at


def test_a_queried_call_is_lost_if_another_router_has_abandoned_it_meanwhile() -> None:
    router = RouterHarness(is_established=False)
    router.attach_caller()
    router.join_replica()
    router.dispatch_log[ID] = Dispatch(REPLICA_1, router.now)
    assert queried(router.submit_call(resend=True, routers=EARLIER_ROUTERS)) == [(REPLICA_1, ID)]
    router.dispatch_log[ID] = ABANDONED
    assert errors(router.join_replica()) == [(CALLER, "replica_lost", False)]


def test_a_router_that_was_suspended_gives_unreachable_peers_time_to_reconnect() -> None:
    router = with_running_call()
    router.feed(Unreachable(REPLICA_1))
    router.now += LOST_AFTER_S
    assert errors(router.feed(Tick())) == []
    router.join_replica(held=(ID,))
    assert router.phase() == "running"


def test_a_resent_call_of_a_lost_replica_is_recovering_and_not_queried() -> None:
    router = RouterHarness(is_established=False)
    router.join_replica(free=0, held=(ID,))
    router.advance_with_pings(LOST_AFTER_S + SWEEP_INTERVAL_S)
    assert router.submit_call(resend=True, accepted_by="add.one") == []
    assert router.phase() == "recovering"


def test_an_acknowledgement_that_comes_before_its_call_is_passed_on() -> None:
    router = RouterHarness(is_established=False)
    router.join_replica(free=0, held=(ID,))
    assert router.receive(CALLER, Ack(id=ID)) == [(REPLICA_1, Ack(id=ID))]


def test_an_early_acknowledgement_is_passed_on_when_the_replica_joins() -> None:
    router = RouterHarness(is_established=False)
    assert router.receive(CALLER, Ack(id=ID)) == []
    assert (REPLICA_1, Ack(id=ID)) in router.join_replica(free=0, held=(ID,))


def test_an_acknowledgement_ends_a_call_that_another_router_completed() -> None:
    router = with_recovering_call()
    assert router.receive(CALLER, Ack(id=ID)) == []
    assert router.phase() is None
    assert dispatched(router.join_replica()) == []


# Resent calls


def test_a_resent_call_that_waits_keeps_its_position_in_the_queue() -> None:
    router = with_queued_call()
    router.submit_call(id=OTHER_ID)
    router.advance_with_pings(1, CALLER)
    assert router.submit_call(resend=True) == []
    assert dispatched(router.join_replica()) == [(REPLICA_1, ID)]


@pytest.mark.parametrize("start", [with_sent_call, with_running_call])
def test_a_resent_call_that_is_with_a_replica_is_queried_there(start) -> None:
    assert queried(start().submit_call(resend=True)) == [(REPLICA_1, ID)]


def test_a_query_about_an_unknown_call_starts_nothing() -> None:
    router = RouterHarness()
    router.join_replica()
    sent = router.submit_call(resend=True, body=None)
    assert errors(sent) == [(CALLER, "replica_lost", False)]
    assert dispatched(sent) == []


def test_an_error_on_a_resent_call_is_never_retry_safe() -> None:
    router = RouterHarness()
    router.submit_call(resend=True)
    assert errors(router.receive(CALLER, Cancel(id=ID))) == [(CALLER, "cancelled", False)]


def test_a_call_s_outcome_goes_to_the_connection_that_resent_it() -> None:
    router = with_running_call()
    assert queried(router.submit_call(OTHER_CALLER, resend=True)) == [(REPLICA_1, ID)]
    outcome = Result(id=ID)
    assert router.receive(REPLICA_1, outcome) == [(OTHER_CALLER, outcome)]


# A closing router


def test_a_closing_router_returns_waiting_calls_and_keeps_running_ones() -> None:
    router = with_running_call()
    router.submit_call(id=OTHER_ID)
    sent = router._sent_messages(router.core.close(router.now))
    bye = Bye(replica="", session="one")
    assert (CALLER, bye) in sent
    assert (CALLER, Busy(id=OTHER_ID, session="one")) in sent
    assert not [message for _, message in sent if isinstance(message, Busy) and message.id == ID]
    assert router.submit_call(id=THIRD_ID) == [(CALLER, Busy(id=THIRD_ID, session="one"))]
    assert router.receive(CALLER, Ping(number=9)) == [], "a closing router sends no PONG"
    outcome = Result(id=ID, replica="add.one")
    assert router.receive(REPLICA_1, outcome) == [(CALLER, outcome)]


# Two routers for a moment


def test_a_call_is_not_dispatched_before_its_caller_has_echoed() -> None:
    router = RouterHarness()
    router.join_replica()
    assert dispatched(router.submit_call()) == []
    ((_, pong),) = router.receive(CALLER, Ping(number=1))
    assert isinstance(pong, Pong)
    assert dispatched(router.receive(CALLER, Ping(number=2, echo=pong.stamp + 1))) == []
    assert dispatched(router.receive(CALLER, Ping(number=3, echo=pong.stamp))) == [(REPLICA_1, ID)]


def test_a_caller_s_attachment_expires_counted_from_the_pong_that_it_echoed() -> None:
    for late, expected in ((-0.01, [(REPLICA_1, ID)]), (0.01, [])):
        router = RouterHarness()
        ((_, pong),) = router.receive(CALLER, Ping(number=1))
        assert isinstance(pong, Pong)
        router.submit_call()
        router.advance(1)
        router.receive(CALLER, Ping(number=2, echo=pong.stamp))
        router.advance(ATTACHMENT_TTL_S - 1 + late)
        assert dispatched(router.join_replica()) == expected


def test_another_callers_echo_is_ignored() -> None:
    router = RouterHarness()
    router.join_replica()
    router.submit_call()
    ((_, pong),) = router.receive(CALLER, Ping(number=1))
    assert isinstance(pong, Pong)
    assert dispatched(router.receive(OTHER_CALLER, Ping(number=1, echo=pong.stamp))) == []


def test_a_silent_callers_call_is_skipped_and_goes_first_after_its_return() -> None:
    router = with_queued_call()
    router.submit_call(id=OTHER_ID)
    router.advance_with_pings(ATTACHMENT_TTL_S, OTHER_CALLER)
    router.submit_call(OTHER_CALLER, id=THIRD_ID)
    assert dispatched(router.join_replica()) == [(REPLICA_1, THIRD_ID)]
    router.join_replica(REPLICA_2)
    assert dispatched(router.attach_caller(CALLER)) == [(REPLICA_2, ID)]
    assert dispatched(router.join_replica(REPLICA_3)) == [(REPLICA_3, OTHER_ID)]


@pytest.mark.parametrize("cause", ["cancel", "deadline"])
def test_a_call_that_ends_while_its_caller_is_silent_is_never_run(cause: str) -> None:
    router = with_queued_call(deadline_ms=5000)
    router.advance(ATTACHMENT_TTL_S)
    assert dispatched(router.join_replica()) == []
    if cause == "cancel":
        router.receive(OTHER_CALLER, Cancel(id=ID))
    else:
        router.advance_with_pings(5, replicas=[REPLICA_1])
    assert router.phase() is None
    assert dispatched(router.attach_caller()) == []
    assert dispatched(router.advance_with_pings(1, CALLER, replicas=[REPLICA_1])) == []


def test_removing_the_function_of_a_stalled_call_does_no_harm() -> None:
    router = with_queued_call()
    router.advance(ATTACHMENT_TTL_S)
    router.join_replica()
    router.receive(REPLICA_1, bye())
    router.feed(Catalogue({}))
    assert router.attach_caller() == []
    assert errors(router.feed(Catalogue({}))) == [(CALLER, "function_not_found", True)]


def test_a_stalled_call_is_dispatched_when_its_caller_attaches_on_another_connection() -> None:
    router = with_queued_call()
    router.advance(ATTACHMENT_TTL_S)
    router.join_replica()
    router.advance_with_pings(5, OTHER_CALLER, replicas=[REPLICA_1])
    assert dispatched(router.submit_call(OTHER_CALLER, resend=True)) == []
    assert dispatched(router.attach_caller(OTHER_CALLER)) == [(REPLICA_1, ID)]


def test_a_call_waits_for_the_replica_that_another_router_chose() -> None:
    router = with_queued_call()
    router.advance(ATTACHMENT_TTL_S)
    router.join_replica()
    router.dispatch_log[ID] = Dispatch(REPLICA_2, router.now)
    assert router.submit_call(resend=True, routers=EARLIER_ROUTERS) == []
    assert router.phase() == "recovering"
    assert dispatched(router.attach_caller()) == []
    assert errors(router.advance_with_pings(LOST_AFTER_S + 0.01, CALLER, replicas=[REPLICA_1])) == [
        (CALLER, "replica_lost", False)
    ]


def test_a_waiting_call_keeps_waiting_in_spite_of_an_earlier_accept() -> None:
    router = with_queued_call()
    assert router.submit_call(resend=True, accepted_by="add.9", routers={"one": 1}) == []
    assert dispatched(router.join_replica()) == [(REPLICA_1, ID)]


def test_a_caller_that_stalls_for_seconds_loses_nothing() -> None:
    router = with_queued_call()
    router.advance(5)
    router.join_replica()
    assert dispatched(router.attach_caller()) == [(REPLICA_1, ID)]


def test_a_lost_caller_can_resend_calls_that_were_only_queued() -> None:
    router = with_queued_call()
    router.advance(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S)
    router.join_replica()
    router.attach_caller()
    assert dispatched(router.submit_call(resend=True, routers={"one": 1})) == [(REPLICA_1, ID)]


def test_a_lost_caller_that_resends_a_started_call_gets_replica_lost() -> None:
    router = with_running_call()
    router.advance_with_pings(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, replicas=[REPLICA_1])
    assert errors(router.submit_call(resend=True)) == [(CALLER, "replica_lost", False)]


# PING and PONG


def test_a_pong_has_the_ping_s_number_the_epoch_and_a_new_stamp() -> None:
    router = RouterHarness()
    ((peer, first),) = router.receive(CALLER, Ping(number=7))
    ((_, second),) = router.receive(CALLER, Ping(number=8))
    assert isinstance(first, Pong)
    assert isinstance(second, Pong)
    assert (peer, first.number, first.epoch, first.known) == (CALLER, 7, "one", False)
    assert (second.number, second.known) == (8, True)
    assert second.stamp != first.stamp


def test_a_lost_caller_is_told_that_it_is_unknown_even_if_it_returns_with_a_call() -> None:
    """Otherwise it wouldn't resend the abandoned call, and would wait until the deadline."""
    router = with_queued_call()
    router.advance(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S)
    assert router.phase() is None
    router.submit_call(id=OTHER_ID)
    ((_, first),) = router.receive(CALLER, Ping(number=3))
    ((_, second),) = router.receive(CALLER, Ping(number=4))
    assert (first.known, second.known) == (False, True)


def test_a_lost_replica_s_pong_says_that_it_is_unknown() -> None:
    router = RouterHarness()
    router.join_replica()
    ((_, pong),) = router.receive(REPLICA_1, Ping(number=0))
    assert isinstance(pong, Pong)
    assert pong.known
    router.advance_with_pings(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S)
    ((_, pong),) = router.receive(REPLICA_1, Ping(number=0))
    assert isinstance(pong, Pong)
    assert not pong.known


def test_a_replica_that_sent_a_ping_while_loading_is_unknown_after_its_loss() -> None:
    router = RouterHarness()
    router.receive(REPLICA_1, Ping(number=0))
    router.join_replica()
    router.feed(Unreachable(REPLICA_1))
    router.advance(REPLICA_RECONNECT_GRACE_S + 2 * SWEEP_INTERVAL_S)
    ((_, pong),) = router.receive(REPLICA_1, Ping(number=0))
    assert isinstance(pong, Pong)
    assert not pong.known


def test_an_idle_caller_is_forgotten() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.advance(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S)
    assert not router.core._callers


def test_messages_for_another_session_are_ignored() -> None:
    router = with_running_call()
    assert router.receive(CALLER, Pong(number=1)) == []
    assert router.receive(b"stranger", Accept(id=OTHER_ID)) == []
    assert router.receive(b"stranger", Result(id=OTHER_ID)) == []
    assert router.receive(b"stranger", Error(code="protocol_error", message="what?")) == []
    assert router.receive(b"stranger", Busy(id=ID)) == []
    assert router.receive(b"stranger", Cancel(id=OTHER_ID)) == []
    assert router.receive(b"stranger", bye(REPLICA_2)) == [
        (b"stranger", Ack(id=SESSIONS[REPLICA_2]))
    ]
    assert router.phase() == "running"


# Replicas


def test_a_ready_replica_is_free() -> None:
    router = RouterHarness()
    router.join_replica(node="n1", version="v1", residue="off: no Landlock")
    assert router.status().replicas == [
        ReplicaStatus(
            replica="add.one",
            node="n1",
            version="v1",
            session=SESSIONS[REPLICA_1],
            residue="off: no Landlock",
            protocol=PROTOCOL,
            state="free",
            calls=[],
        )
    ]
    assert router.status().free == 1


def test_a_replica_with_a_call_is_busy_and_gets_no_other() -> None:
    router = with_sent_call()
    assert router.status().busy == 1
    assert dispatched(router.submit_call(id=OTHER_ID)) == []
    assert router.status().queued == 1
    assert router.status().queued_bytes == sum(map(len, encode(a_call(OTHER_ID))[1:]))


def test_a_result_frees_a_slot_of_a_reusable_replica() -> None:
    router = with_sent_call()
    router.submit_call(id=OTHER_ID)
    router.receive(REPLICA_1, Accept(id=ID))
    assert dispatched(router.receive(REPLICA_1, Result(id=ID))) == [(REPLICA_1, OTHER_ID)]


def test_a_result_frees_no_slot_of_a_draining_replica() -> None:
    router = with_running_call()
    router.submit_call(id=OTHER_ID)
    assert dispatched(router.receive(REPLICA_1, Result(id=ID))) == []
    assert dispatched(router.receive(CALLER, Ack(id=ID))) == []
    assert router.status().replicas == []


def test_a_silent_replica_gets_no_new_call() -> None:
    router = RouterHarness()
    router.join_replica()
    router.advance_with_pings(SUSPECT_AFTER_S + 0.1, CALLER)
    assert router.status().replicas[0].state == "suspect"
    assert dispatched(router.submit_call()) == []
    router.receive(REPLICA_1, Ping(number=0))
    assert dispatched(router.advance_with_pings(SWEEP_INTERVAL_S, CALLER)) == [(REPLICA_1, ID)]


def test_a_replica_that_is_silent_for_long_is_gone() -> None:
    router = RouterHarness()
    router.join_replica()
    router.advance_with_pings(LOST_AFTER_S)
    assert router.status().replicas != []
    router.advance_with_pings(2 * SWEEP_INTERVAL_S)
    assert router.status().replicas == []


def test_silent_peers_get_a_ping_once_a_second() -> None:
    router = with_sent_call()
    router.advance_with_pings(PROBE_INTERVAL_S - 0.1, replicas=[REPLICA_1])
    assert router.pinged == []
    router.advance(2 * PROBE_INTERVAL_S)
    assert sorted(router.pinged) == [CALLER, CALLER, REPLICA_1]


def test_an_idle_caller_gets_no_ping() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.advance(LOST_AFTER_S)
    assert router.pinged == []


def test_an_unreachable_replica_that_joins_again_in_time_keeps_its_call() -> None:
    router = with_running_call()
    router.feed(Unreachable(REPLICA_1))
    assert router.advance_with_pings(REPLICA_RECONNECT_GRACE_S, CALLER) == []
    assert router.status().replicas[0].state == "suspect"
    assert queried(router.join_replica(free=0, held=(ID,))) == [(REPLICA_1, ID)]
    outcome = Result(id=ID)
    assert router.receive(REPLICA_1, outcome) == [(CALLER, outcome)]


def test_an_unreachable_replica_that_does_not_rejoin_is_lost_soon() -> None:
    router = with_running_call()
    router.feed(Unreachable(REPLICA_1))
    sent = router.advance_with_pings(REPLICA_RECONNECT_GRACE_S + 2 * SWEEP_INTERVAL_S, CALLER)
    assert errors(sent) == [(CALLER, "replica_lost", False)]


def test_a_draining_replica_gets_no_call_and_is_forgotten() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.join_replica()
    assert router.receive(REPLICA_1, bye()) == [(REPLICA_1, Ack(id=SESSIONS[REPLICA_1]))]
    assert router.status().replicas == []
    assert dispatched(router.submit_call()) == []


def test_a_draining_replica_with_its_call_is_shown_until_the_end() -> None:
    router = with_running_call()
    assert router.status().busy == 1
    router.receive(REPLICA_1, Result(id=ID))
    router.receive(CALLER, Ack(id=ID))
    assert router.status().replicas == []


def test_a_replica_with_a_direct_call_is_shown_as_draining() -> None:
    router = RouterHarness()
    router.join_replica()
    router.receive(REPLICA_1, bye(REPLICA_1, OTHER_ID))
    assert router.status().leaving == 1


def test_a_bye_without_an_accepted_call_loses_the_call() -> None:
    router = with_sent_call()
    router.receive(REPLICA_1, Accept(id=ID))
    assert errors(router.receive(REPLICA_1, bye())) == [(CALLER, "replica_lost", False)]


def test_a_duplicate_ready_changes_nothing() -> None:
    router = RouterHarness()
    router.attach_caller()
    for _ in range(2):
        assert router.join_replica() == []
    assert dispatched(router.submit_call()) == [(REPLICA_1, ID)]
    assert dispatched(router.submit_call(id=OTHER_ID)) == []


def test_a_ready_that_crosses_a_call_leads_to_a_query_and_no_second_run() -> None:
    router = with_sent_call()
    router.submit_call(id=OTHER_ID)
    sent = router.join_replica()
    assert queried(sent) == [(REPLICA_1, ID)]
    assert dispatched(sent) == []
    assert router.phase() == "sent"


def test_a_call_that_never_arrived_is_dispatched_again_after_the_replica_s_busy() -> None:
    router = with_sent_call()
    router.join_replica()
    assert dispatched(router.receive(REPLICA_1, Busy(id=ID))) == [(REPLICA_1, ID)]
    assert dispatched(router.submit_call(id=OTHER_ID)) == []


def test_a_call_that_never_arrived_and_ends_meanwhile_leaves_the_replica_free() -> None:
    router = with_sent_call()
    router.join_replica()
    router.receive(CALLER, Cancel(id=ID))
    assert errors(router.advance(OUTCOME_GRACE_S + EPSILON_S)) == [(CALLER, "cancelled", False)]
    router.attach_caller()
    assert dispatched(router.submit_call(id=OTHER_ID)) == [(REPLICA_1, OTHER_ID)]


def test_a_call_that_never_arrived_waits_for_its_caller_like_any_other() -> None:
    router = with_sent_call()
    router.advance(ATTACHMENT_TTL_S)
    router.join_replica()
    assert dispatched(router.receive(REPLICA_1, Busy(id=ID))) == []
    assert dispatched(router.attach_caller()) == [(REPLICA_1, ID)]


def test_a_new_session_loses_the_old_sessions_missing_calls() -> None:
    router = with_sent_call()
    assert errors(router.join_replica(session="dd" * 16)) == [(CALLER, "replica_lost", False)]
    assert dispatched(router.submit_call(id=OTHER_ID)) == [(REPLICA_1, OTHER_ID)]


def test_a_new_session_keeps_the_calls_that_it_holds() -> None:
    router = with_running_call()
    assert queried(router.join_replica(session="dd" * 16, free=0, held=(ID,))) == [(REPLICA_1, ID)]
    assert router.phase() == "running"


def test_each_call_names_its_replicas_session() -> None:
    router = with_queued_call()
    ((_, call),) = router.join_replica(session="dd" * 16)
    assert isinstance(call, Call)
    assert call.session == "dd" * 16


def test_an_idempotent_call_that_runs_twice_has_the_first_outcome() -> None:
    router = with_running_call(REPLICA_2, idempotent=True)
    router.advance_with_pings(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, CALLER, replicas=[REPLICA_2])
    router.join_replica(REPLICA_1, free=0, held=(ID,))
    assert router.receive(REPLICA_1, Result(id=ID, body=b"1")) == [(REPLICA_1, Ack(id=ID))]
    outcome = Result(id=ID, body=b"2")
    assert router.receive(REPLICA_2, outcome) == [(CALLER, outcome)]


def test_a_requeued_idempotent_call_takes_a_lost_replicas_late_outcome() -> None:
    router = with_running_call(idempotent=True)
    router.advance_with_pings(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, CALLER)
    assert router.phase() == "queued"
    assert queried(router.join_replica(REPLICA_1, free=0, held=(ID,))) == [(REPLICA_1, ID)]
    outcome = Result(id=ID, body=b"1")
    assert router.receive(REPLICA_1, outcome) == [(CALLER, outcome)]
    assert dispatched(router.join_replica(REPLICA_2)) == []


@pytest.mark.parametrize("protocol", [PROTOCOL + 1, PROTOCOL + 7])
def test_other_protocols_are_refused_and_shown(protocol: int) -> None:
    router = with_queued_call()
    sent = router.join_replica(protocol=protocol)
    assert errors(sent) == [(REPLICA_1, "protocol_error", False), (CALLER, "init_failed", True)]
    assert dispatched(sent) == []
    assert router.status().replicas[0].protocol == protocol
    assert dispatched(router.advance_with_pings(1, CALLER, replicas=[REPLICA_1])) == []


#: The version of a runtime that Funker has built.
OWN_RUNTIME = "3f9c0a1b2c3d"


@pytest.mark.parametrize(
    ("fields", "remedy"),
    [
        ({"version": OWN_RUNTIME}, "run `funker rebuild add`"),
        ({"protocol": PROTOCOL - 1}, "run `funker rebuild add`"),
        ({"protocol": PROTOCOL + 1}, "Upgrade the controller with `funker up`"),
    ],
)
def test_calls_fail_with_the_remedy_while_all_replicas_are_refused(fields, remedy) -> None:
    router = with_queued_call()
    queued = router.join_replica(**fields)
    router.advance_with_pings(100, CALLER, replicas=[REPLICA_1])
    for sent in (queued, router.submit_call(id=OTHER_ID)):
        (error,) = (message for peer, message in sent if peer == CALLER)
        assert (error.code, error.retry_safe) == ("init_failed", True)
        assert remedy in error.message
    assert remedy in router.status().failing
    router.join_replica(REPLICA_2, free=0)
    assert router.status().failing is None
    assert errors(router.submit_call(id="3d" * 16)) == []


@pytest.mark.parametrize(
    "fields",
    [{"version": OWN_RUNTIME, "secret_env": True}, {"version": "1.4.0"}, {"version": ""}],
)
def test_current_runtimes_and_those_of_other_people_get_calls(fields) -> None:
    assert dispatched(with_queued_call().join_replica(**fields)) == [(REPLICA_1, ID)]


def test_a_replica_with_another_protocol_never_gets_a_call() -> None:
    router = with_recovering_call()
    assert queried(router.join_replica(protocol=PROTOCOL + 1, held=(ID,))) == [(REPLICA_1, ID)]
    assert router.status().replicas[0].state == "busy"
    router.receive(REPLICA_1, Result(id=ID))
    router.receive(CALLER, Ack(id=ID))
    assert router.status().replicas[0].state == "refused"
    router.join_replica(REPLICA_2)
    assert dispatched(router.submit_call(id=OTHER_ID)) == [(REPLICA_2, OTHER_ID)]
    assert dispatched(router.submit_call(id="3d" * 16)) == []


def test_a_router_that_was_suspended_loses_no_peer() -> None:
    router = with_running_call()
    router.now += LOST_AFTER_S + 1
    assert router.feed(Tick()) == []
    outcome = Result(id=ID)
    assert router.receive(REPLICA_1, outcome) == [(CALLER, outcome)]


# FAILED


def backoff_s(sent: list[tuple[bytes, Message]]) -> float:
    ((_, ack),) = [(p, m) for p, m in sent if isinstance(m, Ack)]
    assert isinstance(ack, Ack)
    assert ack.wait_ms is not None
    return ack.wait_ms / 1000


def test_a_replica_with_a_broken_handler_gets_a_backoff() -> None:
    router = RouterHarness()
    sent = router.receive(REPLICA_1, load_failed())
    assert sent == [
        (REPLICA_1, Ack(id=SESSIONS[REPLICA_1], wait_ms=round(LOAD_FAILURE_DELAY_S * 1000)))
    ]
    assert router.status().failing == "ImportError: no numpy"
    assert router.status().free == 0


def test_a_replica_killed_while_loading_restarts_at_once_and_fails_no_call() -> None:
    router = with_queued_call()
    sent = router.receive(REPLICA_1, load_failed(killed=True))
    assert sent == [(REPLICA_1, Ack(id=SESSIONS[REPLICA_1], wait_ms=0))]
    assert router.status().failing is None
    assert dispatched(router.join_replica(REPLICA_2)) == [(REPLICA_2, ID)]


def test_repeated_kills_while_loading_count_as_a_load_failure() -> None:
    router = with_queued_call()
    for _ in range(MAX_TRANSIENT_KILLS):
        assert errors(router.receive(REPLICA_1, load_failed(killed=True))) == []
        assert (
            errors(router.receive(REPLICA_2, load_failed(REPLICA_2, killed=True))) == []
        )  # counts as the same
        router.advance_with_pings(KILL_COALESCE_WINDOW_S, CALLER)
    sent = router.receive(REPLICA_1, load_failed(killed=True))
    assert errors(sent) == [(CALLER, "init_failed", True)]
    assert backoff_s(sent) == LOAD_FAILURE_DELAY_S


def test_a_replica_that_loads_resets_the_count_of_kills_while_loading() -> None:
    router = RouterHarness()
    for _ in range(3 * MAX_TRANSIENT_KILLS):
        assert backoff_s(router.receive(REPLICA_1, load_failed(killed=True))) == 0
        router.advance(KILL_COALESCE_WINDOW_S)
        router.join_replica(REPLICA_2)
        router.receive(REPLICA_2, bye(REPLICA_2))


def test_the_backoff_after_load_failures_doubles_up_to_its_maximum() -> None:
    router = RouterHarness()
    waits = []
    for _ in range(6):
        waits.append(backoff_s(router.receive(REPLICA_1, load_failed())))
        router.advance(waits[-1] + 0.5)
    assert waits == [5, 10, 20, 40, 60, MAX_LOAD_BACKOFF_S]


def test_many_failures_at_once_double_the_wait_once() -> None:
    router = RouterHarness()
    assert [
        backoff_s(router.receive(peer, load_failed(peer)))
        for peer in (REPLICA_1, REPLICA_2, REPLICA_3)
    ] == [LOAD_FAILURE_DELAY_S] * 3


def test_the_load_backoff_never_overflows() -> None:
    router = RouterHarness()
    for _ in range(3000):
        assert backoff_s(router.receive(REPLICA_1, load_failed())) <= MAX_LOAD_BACKOFF_S
        router.now += MAX_LOAD_BACKOFF_S


def test_a_failed_replica_is_not_asked_to_send_ready_again() -> None:
    router = RouterHarness()
    router.receive(REPLICA_1, load_failed())
    ((_, pong),) = router.receive(REPLICA_1, Ping(number=0))
    assert isinstance(pong, Pong)
    assert pong.known


def test_queued_calls_fail_with_the_load_error() -> None:
    router = with_queued_call()
    sent = router.receive(REPLICA_1, load_failed())
    assert errors(sent) == [(CALLER, "init_failed", True)]
    assert error(sent).message == "ImportError: no numpy"
    assert error(sent).traceback == "Traceback"


def test_new_calls_fail_at_once_after_a_load_failure() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.receive(REPLICA_1, load_failed())
    assert errors(router.submit_call()) == [(CALLER, "init_failed", True)]


def test_an_old_failure_fails_no_call() -> None:
    router = RouterHarness()
    router.receive(REPLICA_1, load_failed())
    router.advance(LOAD_FAILURE_DELAY_S + FAILURE_TTL_S + 1)
    router.attach_caller()
    assert router.submit_call() == []
    assert router.phase() == "queued"


def test_a_failure_fails_no_call_while_other_replicas_serve() -> None:
    router = with_sent_call()
    router.submit_call(id=OTHER_ID)
    assert errors(router.receive(REPLICA_2, load_failed(REPLICA_2))) == []


def test_a_replica_that_is_ready_ends_the_failure() -> None:
    router = RouterHarness()
    router.receive(REPLICA_1, load_failed())
    router.join_replica(REPLICA_2)
    assert router.status().failing is None
    router.advance(LOAD_FAILURE_DELAY_S)
    assert backoff_s(router.receive(REPLICA_3, load_failed(REPLICA_3))) == LOAD_FAILURE_DELAY_S


def test_an_idle_replica_that_fails_returns_its_call() -> None:
    router = with_sent_call(REPLICA_2)
    sent = router.receive(REPLICA_1, load_failed())
    assert dispatched(sent) == [(REPLICA_2, ID)]
    refusal = Error(id=ID, code="init_failed", message="no", retry_safe=True)
    assert errors(router.receive(REPLICA_1, refusal)) == []
    assert router.phase() == "sent"


# Bounds


def test_a_full_queue_rejects_calls_with_queue_full() -> None:
    router = RouterHarness(limits=Limits(queue=2))
    for n in range(2):
        router.submit_call(id=f"{n:032x}")
    sent = router.submit_call()
    assert errors(sent) == [(CALLER, "queue_full", True)]
    assert "add: 2 calls are waiting" in error(sent).message
    assert "funker scale" in error(sent).hint
    assert router.submit_call(id=OTHER_ID, function="sub") == []


def test_the_waiting_bytes_of_all_functions_are_bounded() -> None:
    router = RouterHarness(limits=Limits(queued_bytes=1 << 20))
    router.submit_call(id=OTHER_ID, body=b"x" * (1 << 19), function="sub")
    sent = router.submit_call(body=b"x" * (1 << 19))  # and there are their headers
    assert errors(sent) == [(CALLER, "queue_full", True)]
    assert "of 1 MiB" in error(sent).message
    assert "FUNKER_QUEUE_BYTES" in error(sent).hint
    router.receive(CALLER, Cancel(id=OTHER_ID))
    assert router.submit_call(body=b"x" * ((1 << 20) - 200)) == []


def test_the_open_calls_of_a_caller_are_limited() -> None:
    router = RouterHarness(limits=Limits(caller=1))
    router.submit_call()
    sent = router.submit_call(id=OTHER_ID)
    assert errors(sent) == [(CALLER, "queue_full", True)]
    assert "calls in progress" in error(sent).message
    assert "wait for some" in error(sent).hint
    assert router.submit_call(OTHER_CALLER, id=OTHER_ID) == []


def test_a_call_is_requeued_even_if_the_queue_is_full() -> None:
    router = RouterHarness(limits=Limits(queue=1))
    router.attach_caller()
    router.join_replica()
    router.submit_call()
    router.submit_call(id=OTHER_ID)
    assert errors(router.receive(REPLICA_1, Busy(id=ID))) == []
    assert router.status().queued == 2


def test_ended_calls_leave_no_state_behind() -> None:
    router = RouterHarness()
    router.attach_caller()
    for n in range(3000):
        id = f"{n:032x}"
        router.join_replica(**({} if n == 0 else {"session": f"5e55{n:028x}"}))
        router.submit_call(id=id, body=b"x" * 1000)
        router.receive(REPLICA_1, Accept(id=id))
        router.receive(REPLICA_1, Result(id=id))
        router.receive(CALLER, Ack(id=id))
    core = router.core
    assert not core._open
    assert core._replicas.budget.used == 0
    assert len(core._deadlines._heap) < 2000


# Names


def with_functions(**functions: Sequence[str]) -> RouterHarness:
    router = RouterHarness()
    router.feed(Catalogue(functions))
    router.attach_caller()
    return router


def test_a_short_name_means_the_only_function_with_that_name() -> None:
    router = with_functions(shop_add=["add"], shop_sub=["sub"])
    router.submit_call(function="add")
    assert router.status("shop_add").queued == 1
    ((_, call),) = router.join_replica(function="shop_add")
    assert isinstance(call, Call)
    assert call.function == "shop_add"


def test_a_short_name_of_two_functions_is_ambiguous() -> None:
    sent = with_functions(shop_add=["add"], math_add=["add"]).submit_call(function="add")
    assert errors(sent) == [(CALLER, "ambiguous_function", True)]
    assert "math_add or shop_add" in error(sent).message


def test_a_full_name_comes_before_a_short_name() -> None:
    router = with_functions(add=["add"], shop_add=["add"])
    router.submit_call(function="add")
    assert router.status("add").queued == 1


@pytest.mark.parametrize(
    ("service", "function"), [("shop_front", "shop_add"), ("math_sub", "math_add"), ("", "add")]
)
def test_a_caller_s_own_stack_comes_before_the_full_name(service: str, function: str) -> None:
    router = with_functions(add=[], shop_add=["add"], math_add=["add"])
    router.join_replica(REPLICA_1, function="add")
    router.join_replica(REPLICA_2, function="shop_add")
    router.join_replica(REPLICA_3, function="math_add")
    ((_, call),) = router.submit_call(function="add", service=service)
    assert isinstance(call, Call)
    assert (call.function, call.service) == (function, service)


def test_a_name_in_an_environment_never_means_production_s_function() -> None:
    staging = Environment("staging", "-staging", frozenset({"add"}), frozenset({"cart-staging"}))
    router = with_functions(add=[])
    router.join_replica(REPLICA_1, function="add")
    catalogue = Catalogue({"add": [], "cart-staging": []}, environments=[staging])
    router.feed(catalogue)
    assert router.submit_call(function="add", service="cart-staging") == []  # it may come
    sent = router.feed(catalogue)
    assert errors(sent) == [(CALLER, "function_not_found", True)]
    assert error(sent).message == "the environment staging has no function add"
    router.join_replica(REPLICA_2, function="add-staging")
    assert dispatched(router.submit_call(id=OTHER_ID, function="add", service="cart-staging")) == [
        (REPLICA_2, OTHER_ID)
    ]


def test_a_refused_replica_is_asked_for_its_ready_once_its_key_is_valid() -> None:
    router, replica = RouterHarness(), fingerprint("add's")
    router.core = Router(epoch="one", now=router.now, access=Access([]))

    def is_known() -> bool:
        ((_, pong),) = router.receive(replica, Ping(number=0))
        return pong.known

    assert errors(router.receive(replica, a_ready(REPLICA_1))) == [(replica, "unauthorized", False)]
    assert is_known(), "another READY would be refused, too"
    router.feed(Catalogue({}, keys=[function_key("add", "add's", DEFAULT_CALL_GRANTS)]))
    assert [is_known(), is_known()] == [False, True]


def test_a_name_is_resolved_only_after_the_tokens_owner_is_known() -> None:
    """A function's token is known only from its replicas, and a router may be new."""
    keys = [gateway_key("gateway"), function_key("cart-staging", "cart", DEFAULT_CALL_GRANTS)]
    router = Router(epoch="e" * 32, now=0.0, access=Access([]))
    staging = Environment("staging", "-staging", frozenset({"add"}), frozenset({"cart-staging"}))
    functions: dict[str, list[str]] = {"add": [], "add-staging": [], "cart-staging": []}
    cached = Catalogue(functions, keys=keys, public={"add"}, environments=[staging], is_cached=True)
    router.on(cached, 0.0)

    def resolved() -> str | Error:
        return router.resolve("add", fingerprint("gateway"), "cart's token", 0.0)

    assert resolved() is UNDECIDED
    router.access.add_token(fingerprint("cart"), "cart's token")
    assert resolved() == "add-staging"


@pytest.mark.parametrize(
    ("name", "hint"),
    [("shop_ad", "did you mean 'shop_add'?"), ("sube", ""), ("addd", "'shop_add'")],
)
def test_an_unknown_name_is_an_error_with_a_suggestion(name: str, hint: str) -> None:
    router = with_functions(shop_add=["add"])
    for id in (ID, OTHER_ID):
        assert router.submit_call(id=id, function=name) == []
        sent = router.feed(Catalogue({"shop_add": ["add"]}))
        assert errors(sent) == [(CALLER, "function_not_found", True)]
        assert hint in error(sent).hint
        assert bool(hint) == bool(error(sent).hint)
    assert name not in router.core.status(router.now)


def test_a_call_waits_for_a_function_that_was_just_deployed() -> None:
    router = with_functions(sub=[])
    assert router.submit_call(function="add") == []
    assert router.feed(Catalogue({"sub": [], "shop_add": ["add"]})) == []
    assert dispatched(router.join_replica(function="shop_add")) == [(REPLICA_1, ID)]


def test_an_unknown_name_is_an_error_at_once_without_a_reconciler() -> None:
    router = with_functions(add=[])
    router.submit_call(function="sub")
    sent = router.advance_with_pings(CATALOGUE_OVERDUE_S + 0.5, CALLER)
    assert errors(sent) == [(CALLER, "function_not_found", True)]
    assert error(sent).hint.startswith("the reconciler isn't responding")
    sent = router.submit_call(id=OTHER_ID, function="ad")
    assert errors(sent) == [(CALLER, "function_not_found", True)]
    assert error(sent).hint.startswith("the reconciler isn't responding")
    assert error(sent).hint.endswith("; did you mean 'add'?")


def test_an_unknown_name_is_the_error_if_the_deadline_comes_before_the_catalogue() -> None:
    router = with_functions(add=[])
    router.submit_call(function="ad", deadline_ms=1000)
    sent = router.advance_with_pings(1.01, CALLER)
    assert errors(sent) == [(CALLER, "function_not_found", True)]
    assert error(sent).hint == "did you mean 'add'?"


def test_calls_wait_for_funkers_own_functions_in_spite_of_an_alias() -> None:
    router = with_functions(thief=["funker.fleet"])
    assert router.submit_call(function="funker.fleet") == []
    assert router.feed(Catalogue({"thief": ["funker.fleet"]})) == []
    assert router.join_replica(function="thief") == []
    assert errors(router.advance_with_pings(CATALOGUE_OVERDUE_S + 0.5, CALLER, REPLICA_1)) == []
    assert dispatched(router.join_replica(REPLICA_2, function="funker.fleet")) == [(REPLICA_2, ID)]


def test_before_the_first_catalogue_any_name_may_be_right() -> None:
    router = with_queued_call(function="anything")
    assert router.status("anything").queued == 1


def test_a_call_by_a_short_name_finds_its_function_after_the_catalogue() -> None:
    router = with_queued_call(function="add")
    router.join_replica(function="shop_add")
    assert dispatched(router.feed(Catalogue({"shop_add": ["add"]}))) == [(REPLICA_1, ID)]


def test_a_call_by_a_wrong_name_ends_after_the_catalogue() -> None:
    router = with_queued_call(function="ad")
    sent = router.feed(Catalogue({"add": []}))
    assert errors(sent) == [(CALLER, "function_not_found", True)]
    assert error(sent).hint == "did you mean 'add'?"


def test_calls_of_a_removed_function_end_with_an_error() -> None:
    router = with_functions(add=[])
    router.submit_call()
    assert errors(router.feed(Catalogue({}))) == [(CALLER, "function_not_found", True)]
    assert "add" not in router.core.status(router.now)


def test_long_polls_return_when_a_removed_function_s_status_is_dropped() -> None:
    router = with_functions(add=[])
    router.join_replica()
    router.feed(Catalogue({}, changed=["add"]))
    router.receive(REPLICA_1, bye())
    assert "add" in router.core.status(router.now)
    long_polls, version = router.core.long_polls, -1
    for _ in range(2):  # the second time it waits
        long_polls.hold(
            CALLER, Query(number=1, what="status", seen=version, wait_ms=60_000), router.now
        )
        version = next((each for _, each in long_polls.pop_ready(router.now)), version)
    router.now += 1
    assert list(long_polls.pop_ready(router.now)) == []
    router.feed(Catalogue({}))
    assert "add" not in router.core.status(router.now)
    assert len(list(long_polls.pop_ready(router.now))) == 1


def test_a_canary_gets_its_share_while_it_has_free_slots() -> None:
    router = RouterHarness()
    names, share = {"add": (), "add--next": ()}, CallPolicy(share=0.3)
    router.feed(Catalogue(names, policies={"add--next": share}))
    router.attach_caller()
    router.join_replica(REPLICA_1, slots=200, free=200)
    router.join_replica(REPLICA_2, function="add--next", slots=30, free=30)

    def replicas_chosen(first: int, last: int) -> list[bytes]:
        sent = [router.submit_call(id=f"{number:032x}") for number in range(first, last)]
        return [replica for each in sent for replica, _ in dispatched(each)]

    some = replicas_chosen(0, 100)
    assert len(some) == 100
    assert 15 < some.count(REPLICA_2) <= 30
    more = replicas_chosen(100, 200)
    assert len(more) == 100, "calls don't wait for a full canary"
    assert some.count(REPLICA_2) + more.count(REPLICA_2) == 30


def test_a_function_that_is_removed_ends_its_last_calls_first() -> None:
    router = with_functions(add=[])
    router.join_replica()
    router.submit_call()
    assert router.feed(Catalogue({})) == []
    outcome = Result(id=ID)
    router.receive(REPLICA_1, Accept(id=ID))
    assert router.receive(REPLICA_1, outcome) == [(CALLER, outcome)]
    router.receive(REPLICA_1, bye())
    router.feed(Catalogue({}))
    router.submit_call(id=OTHER_ID)
    assert errors(router.feed(Catalogue({}))) == [(CALLER, "function_not_found", True)]


def test_a_function_without_a_report_is_known_by_its_replicas() -> None:
    router = with_functions(sub=[])
    router.join_replica()
    assert dispatched(router.submit_call()) == [(REPLICA_1, ID)]
    router.receive(REPLICA_1, bye(REPLICA_1, ID))
    assert router.submit_call(id=OTHER_ID) == []
    assert router.phase(OTHER_ID) == "queued"


def test_a_recovering_call_of_a_missing_function_ends_with_an_error() -> None:
    router = RouterHarness(is_established=False)
    router.attach_caller()
    router.dispatch_log[ID] = None
    router.submit_call(resend=True, function="gone", routers=EARLIER_ROUTERS)
    router.feed(Catalogue({"add": []}))
    sent = router.advance_with_pings(RECOVERY_WAIT_S + 0.1, CALLER)
    assert errors(sent) == [(CALLER, "function_not_found", False)]


def test_unknown_names_are_limited_and_forgotten_with_their_last_call() -> None:
    router = RouterHarness(limits=Limits(names=2))
    for n in range(2):
        router.submit_call(id=f"{n:032x}", function=f"made up {n}")
    assert errors(router.submit_call()) == [(CALLER, "queue_full", True)]
    router.receive(CALLER, Cancel(id=f"{0:032x}"))
    router.advance(SWEEP_INTERVAL_S)
    assert "made up 0" not in router.core.status(router.now)
    assert router.submit_call() == []


def test_known_names_have_no_such_limit() -> None:
    router = RouterHarness(limits=Limits(names=1))
    router.feed(Catalogue({"add": [], "sub": []}))
    assert router.submit_call() == []
    assert router.submit_call(id=OTHER_ID, function="sub") == []


# Unrouted functions, whose replicas lack the router's key


UNROUTED = Catalogue({"add": ["a"], "sub": []}, frozenset({"add"}))


def test_waiting_calls_of_an_unrouted_function_end_with_an_error() -> None:
    router = with_queued_call()
    router.submit_call(id=OTHER_ID, function="sub")
    sent = router.feed(UNROUTED)
    assert errors(sent) == [(CALLER, "router_unavailable", True)]
    assert "lack the router's key" in error(sent).message
    assert "`funker inspect add`" in error(sent).hint
    assert (router.phase(), router.phase(OTHER_ID)) == (None, "queued")
    assert router.last_record.outcome == "router_unavailable"


@pytest.mark.parametrize("name", ["add", "a"])
def test_new_calls_of_an_unrouted_function_end_at_once(name: str) -> None:
    router = RouterHarness()
    router.feed(UNROUTED)
    assert errors(router.submit_call(function=name)) == [(CALLER, "router_unavailable", True)]
    assert router.submit_call(id=OTHER_ID, function="sub") == []


def test_a_resent_call_of_an_unrouted_function_is_not_retry_safe() -> None:
    router = RouterHarness(is_established=False)
    router.attach_caller()
    router.dispatch_log[ID] = None
    router.submit_call(resend=True, routers=EARLIER_ROUTERS)
    router.feed(UNROUTED)
    sent = router.advance_with_pings(RECOVERY_WAIT_S + 0.1, CALLER)
    assert errors(sent) == [(CALLER, "router_unavailable", False)]


def test_calls_of_a_job_service_that_can_t_run_end_at_once_with_the_reason() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.submit_call(function="funker.jobs")
    router.submit_call(id=OTHER_ID)
    unavailable = Error(
        code="router_unavailable", message="jobs wait for node2", hint="start node2"
    )
    sent = router.feed(Catalogue({"add": []}, jobs_problem=unavailable))
    assert errors(sent) == [(CALLER, "router_unavailable", True)]
    assert (error(sent).message, error(sent).hint) == ("jobs wait for node2", "start node2")
    assert router.phase(OTHER_ID) == "queued"
    assert errors(router.submit_call(function="funker.async")) == [
        (CALLER, "router_unavailable", True)
    ]
    router.join_replica(function="funker.jobs")  # sooner than the next report
    third = "3d" * 16
    assert dispatched(router.submit_call(id=third, function="funker.jobs")) == [(REPLICA_1, third)]


def test_calls_of_a_function_without_its_volume_end_at_once() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.submit_call()
    sent = router.feed(Catalogue({"add": []}, without_volume=frozenset({"add"})))
    assert errors(sent) == [(CALLER, "router_unavailable", True)]
    assert error(sent).message == "add can't start, because its volume is unavailable"


def test_a_call_that_ran_on_the_node_of_an_unavailable_volume_is_lost() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.join_replica()
    router.submit_call(idempotent=True)
    router.join_replica(function="other")  # the replica is gone, and the call waits for another
    router.advance(5)
    sent = router.feed(Catalogue({"add": [], "other": []}, without_volume=frozenset({"add"})))
    assert errors(sent) == [(CALLER, "replica_lost", False)]


def test_a_replica_on_the_former_home_of_its_volume_gets_no_calls() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.feed(Catalogue({"add": []}, nodes_without_data=frozenset({("add", "node2")})))
    router.submit_call()
    assert dispatched(router.join_replica(node="node2")) == []
    assert dispatched(router.join_replica(REPLICA_2, node="node3")) == [(REPLICA_2, ID)]


def test_a_replica_of_an_unrouted_function_that_joins_anyway_gets_calls() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.feed(UNROUTED)
    router.join_replica()
    assert dispatched(router.submit_call()) == [(REPLICA_1, ID)]
    router.receive(REPLICA_1, bye(REPLICA_1, ID))
    assert router.submit_call(id=OTHER_ID) == []  # the next replica is on its way
    assert router.feed(UNROUTED) == []
    router.advance_with_pings(RECENT_JOIN_WINDOW_S + LOST_AFTER_S + 1, CALLER)
    assert errors(router.submit_call(id=THIRD_ID)) == [(CALLER, "router_unavailable", True)]


def test_a_function_that_was_given_the_key_is_called_like_any_other() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.feed(UNROUTED)
    router.feed(Catalogue({"add": []}))
    assert router.submit_call() == []
    assert dispatched(router.join_replica()) == [(REPLICA_1, ID)]


# Fairness and cost


def test_waiting_calls_of_a_function_dont_hold_up_another_function() -> None:
    router = RouterHarness()
    router.attach_caller(OTHER_CALLER)
    for n in range(10_000):
        router.submit_call(OTHER_CALLER, id=f"{n:032x}", function="slow")
    router.attach_caller()
    router.join_replica()
    assert dispatched(router.submit_call()) == [(REPLICA_1, ID)]


def test_a_call_costs_the_same_however_many_wait() -> None:
    def steps(waiting: int) -> int:
        router = RouterHarness()
        router.attach_caller(OTHER_CALLER)
        for n in range(waiting):
            router.submit_call(OTHER_CALLER, id=f"{n:032x}", function="slow")
        router.attach_caller()
        router.join_replica(free=1)

        def work() -> None:
            for n in range(100):
                id = f"f{n:031x}"
                assert dispatched(router.submit_call(id=id)) == [(REPLICA_1, id)]
                router.receive(REPLICA_1, Accept(id=id))
                router.receive(REPLICA_1, Result(id=id))
                router.receive(CALLER, Ack(id=id))

        return lines_run(work)

    assert steps(10_000) < 1.1 * steps(10)


@pytest.mark.parametrize(
    ("many_acks", "expected"),
    [
        (True, [(REPLICA_1, Ack(id=ID, ids=(OTHER_ID,)))]),
        (False, [(REPLICA_1, Ack(id=ID)), (REPLICA_1, Ack(id=OTHER_ID))]),
    ],
)
def test_outcomes_that_are_acknowledged_together_end_their_calls(
    many_acks: bool, expected: list[tuple[bytes, Message]]
) -> None:
    router = RouterHarness()
    router.attach_caller()
    router.join_replica(slots=2, free=2, many_acks=many_acks)
    for id in (ID, OTHER_ID):
        router.submit_call(id=id)
        router.receive(REPLICA_1, Result(id=id))
    assert router.receive(CALLER, Ack(id=ID, ids=(OTHER_ID,))) == expected
    assert (router.phase(ID), router.phase(OTHER_ID)) == (None, None)


@pytest.mark.parametrize("known", [True, False])
@pytest.mark.parametrize("epoch", ["1f", 'é"\\'])
def test_a_pong_equals_the_codecs_message(epoch: str, known: bool) -> None:
    written = encode_pong(2**53 - 1, json_text(epoch), stamp=7, known=known, max_body=9)
    pong = Pong(number=2**53 - 1, epoch=epoch, stamp=7, known=known, parts=True)
    if not known:
        pong = pong.replace(max_body=9, many_acks=True)
    assert written == encode(pong)
