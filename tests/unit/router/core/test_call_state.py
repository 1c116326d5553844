"""The phases of a call, and which calls are retried, when and how often."""

from __future__ import annotations

import re
from typing import Any

import pytest

from funker.protocol.messages import (
    Accept,
    Ack,
    Busy,
    Call,
    Cancel,
    Error,
    Message,
    Result,
    Withdraw,
)
from funker.protocol.retry_policy import REPLICA_LOST_MAX_ATTEMPTS, CallPolicy, backoff_delay
from funker.router.core import call_state
from funker.router.core.call_state import MAX_RETAINED_MESSAGE_BYTES, TRANSITIONS, enter
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.recovery import RECOVERY_WAIT_S
from funker.router.core.state.dispatch_log import NOT_DISPATCHED, Dispatch
from funker.router.core.state.liveness import LOST_AFTER_S, SWEEP_INTERVAL_S
from funker.router.core.state.load_failures import LOAD_FAILURE_DELAY_S
from funker.router.core.state.open_calls import Caller, OpenCall, Phase
from tests.unit.router.core.harness import (
    CALLER,
    DEADLINE_S,
    EARLIER_ROUTERS,
    ID,
    OTHER_ID,
    REPLICA_1,
    REPLICA_2,
    REPLICA_3,
    SESSIONS,
    RouterHarness,
    a_call,
    dispatched,
    error,
    errors,
    load_failed,
    queried,
    with_acknowledged_call,
    with_queued_call,
)

CRASHED = Error(id=ID, code="function_crashed", message="exit status 3", replica="add.one")
INIT_FAILED = Error(id=ID, code="init_failed", message="ImportError: no", retry_safe=True)


def catalogue_with(**settings) -> Catalogue:
    return Catalogue(
        {"add": ()}, desired_replicas={"add": 3}, policies={"add": CallPolicy(**settings)}
    )


def with_sent_call(*others: bytes, call: dict[str, Any] | None = None, **settings) -> RouterHarness:
    """Return a router that has sent a call to the first replica. The others are free."""
    router = RouterHarness()
    router.feed(catalogue_with(**settings))
    router.attach_caller()
    assert router.submit_call(**(call or {})) == []
    for replica in (REPLICA_1, *others):
        router.join_replica(replica, once=True)
    assert router.phase() == "sent"
    return router


def acks(sent: list[tuple[bytes, Message]]) -> list[tuple[bytes, str]]:
    return [(peer, m.id) for peer, m in sent if isinstance(m, Ack)]


def test_the_documented_transitions_match_the_code() -> None:
    documented: dict[Phase, set[Phase]] = {phase: set() for phase in Phase}
    for before, after in re.findall(r"^    ([A-Z]+) +([A-Z]+) +\S", call_state.__doc__ or "", re.M):
        documented[Phase[before]].add(Phase[after])
    assert documented == TRANSITIONS


@pytest.mark.parametrize("before", Phase)
@pytest.mark.parametrize("after", Phase)
def test_a_phase_follows_another_only_as_declared(before: Phase, after: Phase) -> None:
    call = OpenCall(a_call(), Caller(CALLER, 0.0), size=2, now=0.0)
    call.phase = before
    if after in TRANSITIONS[before]:
        enter(call, after)
        assert call.phase is after
    else:
        with pytest.raises(AssertionError, match=after.name):
            enter(call, after)
        assert call.phase is before


# Which calls are retried


@pytest.mark.parametrize("code", ["function_error", "function_crashed", "function_timeout"])
@pytest.mark.parametrize("declared_by", ["the function", "the call"])
def test_a_failed_idempotent_call_is_retried(code: str, declared_by: str) -> None:
    declared = {"idempotent": True}
    by_call, by_function = (declared, {}) if declared_by == "the call" else ({}, declared)
    router = with_sent_call(REPLICA_2, call=by_call, retries=2, backoff=0.1, **by_function)
    sent = router.receive(REPLICA_1, CRASHED.replace(code=code))
    assert sent == [(REPLICA_1, Ack(id=ID))], "the replica gets an ACK, and the caller nothing"
    assert router.phase() == "retrying"
    sent = router.advance_with_pings(0.1, CALLER, replicas=[REPLICA_2])
    assert dispatched(sent) == [(REPLICA_2, ID)]
    (call,) = [m for _, m in sent if isinstance(m, Call)]
    assert (call.attempt, call.body) == (2, b"{}")
    assert router.receive(REPLICA_2, Result(id=ID, body=b"3")) == [
        (CALLER, Result(id=ID, body=b"3"))
    ]
    router.receive(CALLER, Ack(id=ID))
    assert (router.last_record.outcome, router.last_record.attempt) == ("ok", 2)
    assert len(router.records) == 1, "a call is logged once, however often it was tried"


@pytest.mark.parametrize(
    ("outcome", "settings"),
    [
        pytest.param(CRASHED, {"retries": 5}, id="it may have run"),
        pytest.param(CRASHED, {"idempotent": True}, id="no retries are set"),
        pytest.param(INIT_FAILED, {}, id="no retries are set, though it never ran"),
        pytest.param(
            CRASHED.replace(code="cancelled"), {"retries": 5, "idempotent": True}, id="cancelled"
        ),
        pytest.param(
            INIT_FAILED.replace(code="payload_too_large"), {"retries": 5}, id="it would fail again"
        ),
        pytest.param(
            INIT_FAILED.replace(code="deadline_exceeded"), {"retries": 5}, id="there is no time"
        ),
    ],
)
def test_a_failure_that_may_not_be_retried_reaches_the_caller(
    outcome: Error, settings: dict[str, Any]
) -> None:
    router = with_sent_call(REPLICA_2, **settings)
    assert router.receive(REPLICA_1, outcome) == [(CALLER, outcome)]
    assert router.phase() == "answered"


def test_a_call_that_did_not_start_is_retried_even_if_it_is_not_idempotent() -> None:
    router = with_sent_call(REPLICA_2, retries=1, backoff=0.1)
    assert acks(router.receive(REPLICA_1, INIT_FAILED)) == [(REPLICA_1, ID)]
    assert router.phase() == "retrying"
    router.receive(CALLER, Cancel(id=ID))
    assert router.records[-1].outcome == "cancelled"


def test_a_call_whose_large_body_was_discarded_is_not_retried() -> None:
    router = with_sent_call(
        REPLICA_2, call={"body": b"x" * (MAX_RETAINED_MESSAGE_BYTES + 1)}, retries=1
    )
    router.receive(REPLICA_1, Accept(id=ID))
    router.feed(catalogue_with(retries=1, idempotent=True))
    assert errors(router.receive(REPLICA_1, CRASHED)) == [(CALLER, "function_crashed", False)]


def test_a_large_body_is_kept_for_the_next_attempt() -> None:
    body = b"x" * (MAX_RETAINED_MESSAGE_BYTES + 1)
    router = with_sent_call(REPLICA_2, call={"body": body}, retries=1, idempotent=True, backoff=0.1)
    router.receive(REPLICA_1, Accept(id=ID))
    router.receive(REPLICA_1, CRASHED)
    sent = router.advance_with_pings(0.2, CALLER, replicas=[REPLICA_2])
    assert [m.body for _, m in sent if isinstance(m, Call)] == [body]


# How often, and when


def test_the_last_error_names_the_number_of_attempts() -> None:
    router = with_sent_call(REPLICA_2, REPLICA_3, retries=2, backoff=0.01, idempotent=True)
    router.receive(REPLICA_1, CRASHED)
    assert dispatched(router.advance_with_pings(0.25, CALLER, replicas=[REPLICA_2, REPLICA_3])) == [
        (REPLICA_2, ID)
    ]
    router.receive(REPLICA_2, CRASHED)
    assert dispatched(router.advance_with_pings(0.25, CALLER, replicas=[REPLICA_3])) == [
        (REPLICA_3, ID)
    ]
    sent = router.receive(REPLICA_3, CRASHED)
    assert errors(sent) == [(CALLER, "function_crashed", False)]
    assert error(sent).message == "exit status 3 (attempt 3)"
    assert router.last_record.message == "exit status 3 (attempt 3)"
    assert router.submit_call(resend=True) == [(CALLER, error(sent))], (
        "a resend gets the same error"
    )
    assert router.receive(CALLER, Ack(id=ID)) == [(REPLICA_3, Ack(id=ID))]


def test_a_call_is_not_retried_before_its_backoff_is_over() -> None:
    router = with_sent_call(REPLICA_2, retries=1, backoff=4.0, idempotent=True)
    router.receive(REPLICA_1, CRASHED)
    wait = backoff_delay(ID, 1, 4.0)
    assert 0.5 < wait < 4
    assert dispatched(router.advance_with_pings(wait - 0.01, CALLER, replicas=[REPLICA_2])) == []
    assert dispatched(router.advance_with_pings(0.02, CALLER, replicas=[REPLICA_2])) == [
        (REPLICA_2, ID)
    ]


def test_no_retry_is_scheduled_after_the_deadline() -> None:
    router = with_sent_call(
        REPLICA_2, call={"deadline_ms": 400}, retries=1, backoff=60.0, idempotent=True
    )
    sent = router.receive(REPLICA_1, CRASHED)
    assert errors(sent) == [(CALLER, "function_crashed", False)]
    assert error(sent) == CRASHED


def test_a_queued_call_is_withdrawn() -> None:
    router = with_queued_call()
    assert errors(router.receive(CALLER, Withdraw(id=ID))) == [(CALLER, "cancelled", True)]
    assert dispatched(router.join_replica()) == []


def test_a_call_that_may_have_started_is_not_withdrawn() -> None:
    router = with_sent_call(retries=1, backoff=0.1, idempotent=True)
    assert router.receive(CALLER, Withdraw(id=ID)) == []
    router.receive(REPLICA_1, CRASHED)
    router.advance_with_pings(1, CALLER)
    assert router.phase() == "queued"
    assert router.receive(CALLER, Withdraw(id=ID)) == []
    assert dispatched(router.join_replica(REPLICA_2)) == [(REPLICA_2, ID)]


def test_a_call_that_waits_for_its_next_attempt_is_cancelled_at_once() -> None:
    router = with_sent_call(REPLICA_2, retries=1, backoff=9.0, idempotent=True)
    router.receive(REPLICA_1, Accept(id=ID, replica="add.one"))
    router.advance(1)
    router.receive(REPLICA_1, CRASHED)
    assert errors(router.receive(CALLER, Cancel(id=ID))) == [(CALLER, "cancelled", False)]
    assert router.last_record.start_ms == 0
    assert dispatched(router.advance_with_pings(10, CALLER, replicas=[REPLICA_2])) == []


def test_a_call_that_waits_in_the_queue_for_its_next_attempt_expires_with_the_last_error() -> None:
    router = with_sent_call(retries=1, backoff=0.1, idempotent=True)
    router.receive(REPLICA_1, CRASHED)
    sent = router.advance_with_pings(DEADLINE_S, CALLER)
    assert errors(sent) == [(CALLER, "deadline_exceeded", False)]
    assert "attempt 1 failed: function_crashed: exit status 3" in error(sent).message


def test_a_call_whose_caller_is_lost_is_not_retried() -> None:
    router = with_sent_call(REPLICA_2, retries=1, backoff=40.0, idempotent=True)
    router.receive(REPLICA_1, CRASHED)
    assert dispatched(router.advance_with_pings(50, replicas=[REPLICA_2])) == []
    assert router.phase() is None


def test_a_call_that_was_cancelled_is_not_retried() -> None:
    router = with_sent_call(REPLICA_2, retries=1, idempotent=True)
    router.receive(CALLER, Cancel(id=ID))
    assert errors(router.receive(REPLICA_1, CRASHED)) == [(CALLER, "function_crashed", False)]


def test_a_retry_of_a_removed_function_ends_with_an_error() -> None:
    router = with_sent_call(retries=1, backoff=0.1, idempotent=True)
    router.receive(REPLICA_1, CRASHED)
    router.feed(Catalogue({}))
    assert errors(router.advance_with_pings(0.2, CALLER)) == [(CALLER, "function_not_found", False)]


# Lost replicas


def advance_until_lost(router: RouterHarness, *pings: bytes) -> list[tuple[bytes, Message]]:
    return router.advance_with_pings(LOST_AFTER_S + 2 * SWEEP_INTERVAL_S, CALLER, replicas=pings)


def test_an_idempotent_call_is_retried_at_once_when_its_replica_is_lost() -> None:
    router = with_sent_call(REPLICA_2, idempotent=True)
    assert dispatched(advance_until_lost(router, REPLICA_2)) == [(REPLICA_2, ID)]


def test_an_idempotent_call_fails_after_the_maximum_number_of_lost_replicas() -> None:
    router = with_sent_call(idempotent=True, call={"deadline_ms": 600_000})
    for attempt in range(1, REPLICA_LOST_MAX_ATTEMPTS):
        assert errors(advance_until_lost(router)) == []
        assert (
            dispatched(router.join_replica(REPLICA_2 if attempt % 2 else REPLICA_1, once=True))
            != []
        )
    sent = advance_until_lost(router)
    assert errors(sent) == [(CALLER, "replica_lost", False)]
    assert error(sent).message.endswith(f"(attempt {REPLICA_LOST_MAX_ATTEMPTS})")


def test_a_call_that_is_not_idempotent_fails_when_its_replica_is_lost() -> None:
    router = with_sent_call(REPLICA_2, retries=9)
    assert errors(advance_until_lost(router, REPLICA_2)) == [(CALLER, "replica_lost", False)]


# Functions that can't be loaded


def test_calls_of_a_function_that_cant_load_are_retried_too() -> None:
    router = RouterHarness()
    router.feed(catalogue_with(retries=1, backoff=0.1))
    router.attach_caller()
    router.submit_call()
    assert errors(router.receive(REPLICA_1, load_failed())) == []
    assert router.phase() == "retrying"
    sent = router.advance_with_pings(0.2, CALLER)
    assert errors(sent) == [(CALLER, "init_failed", True)]
    assert error(sent).message == "ImportError: no numpy (attempt 2)"


def test_a_call_in_backoff_after_a_load_failure_runs_on_a_replica_that_loads() -> None:
    router = RouterHarness()
    router.feed(catalogue_with(retries=5, backoff=30.0))
    router.attach_caller()
    router.submit_call()
    router.receive(REPLICA_1, load_failed())
    router.advance_with_pings(LOAD_FAILURE_DELAY_S / 2, CALLER)
    router.join_replica(REPLICA_2)
    assert dispatched(router.advance_with_pings(30, CALLER, replicas=[REPLICA_2])) == [
        (REPLICA_2, ID)
    ]


# What is repeated, and restarts


def test_an_error_that_is_repeated_counts_once() -> None:
    router = with_sent_call(retries=3, backoff=0.1, idempotent=True)
    router.receive(REPLICA_1, CRASHED)
    router.join_replica(REPLICA_1, once=True, free=0, held=(ID,))
    for _ in range(3):
        assert acks(router.receive(REPLICA_1, CRASHED)) == [(REPLICA_1, ID)]
    assert router.phase() == "retrying"
    router.join_replica(REPLICA_2, once=True)
    sent = router.advance_with_pings(0.2, CALLER, replicas=[REPLICA_2])
    assert [m.attempt for _, m in sent if isinstance(m, Call)] == [2]


def test_a_replica_that_rejoins_with_an_already_processed_error_gets_an_ack() -> None:
    router = with_sent_call(retries=3, backoff=9.0, idempotent=True)
    router.receive(REPLICA_1, CRASHED)
    sent = router.join_replica(REPLICA_1, once=True, free=0, held=(ID,))
    assert (acks(sent), queried(sent)) == ([(REPLICA_1, ID)], [])
    assert router.receive(REPLICA_1, Accept(id=ID)) == []
    assert router.phase() == "retrying"


def test_a_reusable_replica_may_get_the_retry_of_its_own_failed_call() -> None:
    router = RouterHarness()
    router.feed(catalogue_with(retries=1, backoff=0.1, idempotent=True))
    router.attach_caller()
    router.join_replica(slots=2, free=2)
    router.submit_call()
    router.receive(REPLICA_1, CRASHED)
    assert dispatched(router.advance_with_pings(0.2, CALLER, replicas=[REPLICA_1])) == [
        (REPLICA_1, ID)
    ]
    assert errors(router.receive(REPLICA_1, CRASHED)) == [(CALLER, "function_crashed", False)]
    assert error([(CALLER, router.submit_call(resend=True)[0][1])]).message.endswith("(attempt 2)")


def test_a_result_from_another_replica_ends_a_call_that_awaits_a_retry() -> None:
    router = with_sent_call(retries=1, backoff=9.0, idempotent=True)
    router.receive(REPLICA_1, CRASHED)
    router.join_replica(REPLICA_2, once=True, free=0)
    assert router.receive(REPLICA_2, Result(id=ID)) == [(CALLER, Result(id=ID))]
    assert dispatched(router.advance_with_pings(10, CALLER)) == []


def test_a_new_router_retries_calls_of_idempotent_functions() -> None:
    router = RouterHarness(is_established=False)
    router.feed(catalogue_with(retries=1, idempotent=True))
    router.attach_caller()
    router.submit_call(resend=True, accepted_by="add.one")
    router.join_replica(REPLICA_2, once=True)
    assert dispatched(
        router.advance_with_pings(RECOVERY_WAIT_S + 0.1, CALLER, replicas=[REPLICA_2])
    ) == [(REPLICA_2, ID)]


def test_a_new_router_doesnt_retry_calls_that_may_have_run() -> None:
    router = RouterHarness(is_established=False)
    router.feed(catalogue_with(retries=1))
    router.attach_caller()
    router.submit_call(resend=True, accepted_by="add.one")
    router.join_replica(REPLICA_2, once=True)
    sent = router.advance_with_pings(LOST_AFTER_S + 0.1, CALLER, replicas=[REPLICA_2])
    assert errors(sent) == [(CALLER, "replica_lost", False)]
    assert dispatched(sent) == []


def test_a_busy_reply_does_not_count_as_an_attempt() -> None:
    router = with_sent_call(retries=1, backoff=0.01)
    router.receive(REPLICA_1, Busy(id=ID, session=SESSIONS[REPLICA_1]))
    assert dispatched(router.join_replica(REPLICA_2, once=True)) == [(REPLICA_2, ID)]
    router.receive(CALLER, Ack(id=ID))
    assert router.phase() is None


def test_a_call_acknowledged_during_its_backoff_leaves_no_state_behind() -> None:
    router = with_sent_call(REPLICA_2, retries=1, backoff=0.1, idempotent=True)
    router.receive(REPLICA_1, CRASHED)
    router.receive(CALLER, Ack(id=ID))
    assert router.phase() is None
    assert dispatched(router.advance_with_pings(1, CALLER, replicas=[REPLICA_2])) == []
    assert dispatched(router.submit_call(id=OTHER_ID)) == [(REPLICA_2, OTHER_ID)]
    assert with_acknowledged_call().status().inflight == 0


def test_a_repeated_last_error_stays_the_same() -> None:
    router = with_sent_call(REPLICA_2, retries=1, backoff=0.01, idempotent=True)
    router.receive(REPLICA_1, CRASHED)
    router.advance_with_pings(0.1, CALLER, replicas=[REPLICA_2])
    last_error = error(router.receive(REPLICA_2, CRASHED))
    assert last_error.message.endswith("(attempt 2)")
    assert router.receive(REPLICA_2, CRASHED) == [(CALLER, last_error)]


def test_a_call_that_has_run_is_not_retry_safe_even_if_its_last_attempt_did_not_start() -> None:
    router = with_sent_call(REPLICA_2, retries=1, backoff=0.01, idempotent=True)
    router.receive(REPLICA_1, CRASHED)
    router.advance_with_pings(0.1, CALLER, replicas=[REPLICA_2])
    assert errors(router.receive(REPLICA_2, INIT_FAILED)) == [(CALLER, "init_failed", False)]


@pytest.mark.parametrize("again", [{}, {"accepted_by": "add.three"}])
def test_a_call_that_another_router_has_dispatched_meanwhile_is_not_dispatched_again(
    again: dict[str, Any],
) -> None:
    for logged, expected in (
        (Dispatch(REPLICA_3, 1000.0), []),
        (NOT_DISPATCHED, [(REPLICA_2, ID)]),
    ):
        router = with_sent_call(REPLICA_2)
        router.dispatch_log[ID] = logged
        assert queried(router.submit_call(resend=True, routers=EARLIER_ROUTERS, **again)) == [
            (REPLICA_1, ID)
        ]
        busy = Busy(id=ID, session=SESSIONS[REPLICA_1])
        assert dispatched(router.receive(REPLICA_1, busy)) == expected
        if not expected:
            assert queried(router.join_replica(REPLICA_3, held=(ID,), free=0)) == [(REPLICA_3, ID)]


def test_a_router_that_has_forgotten_a_call_consults_its_own_dispatch_log() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.join_replica(REPLICA_2)
    router.dispatch_log[ID] = Dispatch(REPLICA_1, router.now)
    for _ in range(2):
        assert dispatched(router.submit_call(resend=True, routers={"one": 1})) == []
    assert queried(router.join_replica(REPLICA_1, held=(ID,), free=0)) == [(REPLICA_1, ID)]


def test_a_result_before_ready_is_ignored_and_forwarded_when_repeated_after_it() -> None:
    """The result was sent to the previous router, and its connection now leads here."""
    router = RouterHarness()
    router.attach_caller()
    assert router.submit_call(resend=True, routers=EARLIER_ROUTERS, accepted_by="add.one") == []
    result = Result(id=ID, content_type="application/json", body=b"3")
    assert router.receive(REPLICA_1, result) == []
    router.join_replica(REPLICA_1, once=True, free=0, held=(ID,))
    assert [type(message) for _, message in router.receive(REPLICA_1, result)] == [Result]


def test_a_retry_is_a_new_arrival_with_a_record_of_its_own_times() -> None:
    router = with_queued_call()
    router.feed(catalogue_with(idempotent=True, retries=2, backoff=0))
    router.join_replica()
    router.receive(REPLICA_1, Accept(id=ID))
    router.now += 0.5
    router.attach_caller()
    router.receive(REPLICA_1, CRASHED)
    assert router.status().last_call_s == 0
    ((_, query),) = router.submit_call(resend=True)
    router.now += 0.25
    router.receive(REPLICA_1, Result(id=ID))
    record = router.last_record
    assert (query.attempt, record.attempt, record.queue_ms, record.run_ms) == (2, 2, 0, 250)


def test_a_call_that_has_run_once_stays_unsafe_to_retry_after_refused_attempts() -> None:
    router = with_queued_call()
    router.feed(catalogue_with(idempotent=True, retries=2, backoff=0))
    router.join_replica()
    for outcome in (CRASHED, INIT_FAILED):
        router.receive(REPLICA_1, outcome)
    assert errors(router.receive(REPLICA_1, INIT_FAILED)) == [(CALLER, "init_failed", False)]


def test_a_refusal_is_not_safe_to_retry_if_the_call_may_have_run_under_another_router() -> None:
    router = with_queued_call(resend=True)
    router.join_replica()
    assert errors(router.receive(REPLICA_1, INIT_FAILED)) == [(CALLER, "init_failed", False)]


def test_the_repeated_errors_of_all_earlier_attempts_are_ignored() -> None:
    router = with_queued_call()
    router.feed(catalogue_with(idempotent=True, retries=5, backoff=0))
    for replica in (REPLICA_1, REPLICA_2):
        router.join_replica(replica, once=True)
        router.receive(replica, CRASHED)
    for replica in (REPLICA_1, REPLICA_2):
        assert router.join_replica(replica, once=True, free=0, held=(ID,)) == [
            (replica, Ack(id=ID))
        ]


@pytest.mark.parametrize("is_known", [False, True])
def test_a_refusal_by_a_replica_that_was_not_given_the_call_is_no_outcome(is_known: bool) -> None:
    router = with_queued_call() if is_known else RouterHarness()
    router.join_replica(free=0, held=(OTHER_ID,))
    refusal = Error(id=ID, code="payload_too_large", message="too much", retry_safe=True)
    assert errors(router.receive(REPLICA_1, refusal)) == []
    assert router.phase() != "answered"
    assert router.status().inflight == 1 + is_known
