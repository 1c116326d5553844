"""How a new router locates a resent call by the dispatch logs of earlier routers."""

from __future__ import annotations

import pytest

from funker.protocol.messages import Accept, Busy, Cancel, Part, Result
from funker.protocol.retry_policy import CallPolicy
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.recovery import GUARANTEED_RETENTION_S
from funker.router.core.state.dispatch_log import ABANDONED, NOT_DISPATCHED, Dispatch
from tests.unit.router.core.harness import (
    CALLER,
    EARLIER_ROUTERS,
    ID,
    OTHER_ID,
    REPLICA_1,
    REPLICA_2,
    THIRD_ID,
    RouterHarness,
    bye,
    dispatched,
    error,
    errors,
    queried,
    with_queued_call,
    with_sent_call,
)

RESEND = {"resend": True, "routers": EARLIER_ROUTERS}


def with_log_entry(entry=REPLICA_1, *, age_s=0.0, completed=False):
    """Return a router whose predecessor has sent the call to this replica, or logged this entry."""
    router = RouterHarness()
    is_replica = isinstance(entry, bytes)
    router.dispatch_log[ID] = (
        Dispatch(entry, router.now - age_s, completed) if is_replica else entry
    )
    router.attach_caller()
    return router


def waited_s(router):
    """Return how long the call stays in recovery, and what the router sends meanwhile."""
    start, sent = router.now, []
    while router.phase() == "recovering":
        sent += router.advance_with_pings(0.25, CALLER)
    return router.now - start, sent


@pytest.mark.parametrize(
    ("entry", "fields", "wait_s", "reason"),
    [
        (REPLICA_1, {}, 8, "the call went to a replica that is gone"),
        (REPLICA_1, {"missing_ms": 2000}, 6, "the call went to a replica that is gone"),
        (REPLICA_1, {"missing_ms": 60_000}, 3, "the call went to a replica that is gone"),
        (None, {}, 8, "its dispatch log was lost"),
        (NOT_DISPATCHED, {"accepted_by": "add.1"}, 8, "the replica add.1 had accepted the call"),
    ],
)
def test_a_call_that_may_have_run_waits_for_its_replica_and_then_fails(
    entry, fields, wait_s, reason
):
    router = with_log_entry(entry)
    router.submit_call(**RESEND, **fields)
    seconds, sent = waited_s(router)
    assert (seconds, errors(sent)) == (wait_s, [(CALLER, "replica_lost", False)])
    assert reason in error(sent).message


def test_a_queued_call_that_another_router_has_dispatched_waits_from_its_resend_on():
    router = with_queued_call()
    router.advance_with_pings(2, CALLER)
    router.dispatch_log[ID] = None
    router.submit_call(**RESEND, missing_ms=4000)
    resent_at = router.now
    assert (waited_s(router)[0], router.log_read_after) == (4, resent_at)


def test_a_call_is_queued_as_soon_as_a_late_dispatch_log_shows_that_it_has_not_run():
    router = with_log_entry(None)
    router.submit_call(**RESEND)
    assert router.advance(0.25) == []
    del router.dispatch_log[ID]
    assert (waited_s(router)[0], router.phase()) == (0.25, "queued")


def test_a_resend_does_not_wait_for_a_recheck_once_the_dispatch_log_has_arrived():
    router = with_log_entry(None)
    router.submit_call(**RESEND)
    del router.dispatch_log[ID]
    router.submit_call(**RESEND)
    assert router.phase() == "queued"


@pytest.mark.parametrize(
    ("entry", "fields", "is_queued"),
    [
        (NOT_DISPATCHED, {"body": None}, False),
        (ABANDONED, {}, False),
        (ABANDONED, {"idempotent": True}, True),
    ],
)
def test_a_query_or_an_abandoned_call_does_not_run_unless_it_is_idempotent(
    entry, fields, is_queued
):
    router = with_log_entry(entry)
    sent = router.submit_call(**RESEND, **fields) + waited_s(router)[1]
    assert errors(sent) == ([] if is_queued else [(CALLER, "replica_lost", False)])
    assert router.phase() == ("queued" if is_queued else None)


def test_a_recovering_call_of_a_removed_function_is_not_safe_to_retry():
    router = with_log_entry(ABANDONED)
    router.feed(Catalogue({}))
    sent = router.submit_call(**RESEND, idempotent=True) + waited_s(router)[1]
    assert errors(sent) == [(CALLER, "function_not_found", False)]


def test_a_recovering_call_is_queued_under_its_function_s_full_name():
    router = with_log_entry()
    router.feed(
        Catalogue({"shop_add": ("add",)}, policies={"shop_add": CallPolicy(idempotent=True)})
    )
    router.submit_call(**RESEND)
    assert (waited_s(router)[0], router.status("shop_add").queued) == (3, 1)
    assert router.status("shop_add").arrivals == 0


@pytest.mark.parametrize(
    ("entry", "fields", "has_not_run"),
    [
        ({}, {}, True),
        ({"age_s": GUARANTEED_RETENTION_S}, {}, True),
        ({"age_s": GUARANTEED_RETENTION_S + 0.5}, {}, False),
        ({"completed": True}, {}, False),
        ({}, {"accepted_by": "add.one"}, False),
    ],
)
def test_busy_proves_that_a_call_has_not_run_only_if_the_replica_would_still_hold_it(
    entry, fields, has_not_run
):
    router = with_log_entry(**entry)
    for replica in (REPLICA_2, REPLICA_1):
        router.join_replica(replica)
    assert queried(router.submit_call(**RESEND, **fields)) == [(REPLICA_1, ID)]
    sent = router.receive(REPLICA_1, Busy(id=ID))
    assert dispatched(sent) == ([(REPLICA_2, ID)] if has_not_run else [])
    assert errors(sent) == ([] if has_not_run else [(CALLER, "replica_lost", False)])


@pytest.mark.parametrize(("completed", "phase"), [(False, "queued"), (True, "recovering")])
def test_a_replica_that_has_left_without_a_call_has_not_run_it_unless_it_was_completed(
    completed, phase
):
    router = with_log_entry(completed=completed)
    router.join_replica()
    router.receive(REPLICA_1, bye())
    router.submit_call(**RESEND)
    assert router.phase() == phase


def test_a_returned_call_is_not_requeued_if_another_router_has_dispatched_it_meanwhile():
    router = with_sent_call()
    router.dispatch_log[ID] = Dispatch(REPLICA_2, router.now)
    router.submit_call(**RESEND)
    router.receive(REPLICA_1, Busy(id=ID))
    assert router.phase() == "recovering"
    assert queried(router.join_replica(REPLICA_2, free=0, held=(ID,))) == [(REPLICA_2, ID)]


@pytest.mark.parametrize(("seen", "is_claimed"), [(0, True), (1, False)])
@pytest.mark.parametrize("message", [Accept(id=ID), Part(id=ID, body=b"x"), Result(id=ID)])
def test_any_replica_may_claim_a_recovering_call_unless_another_has_begun_to_stream(
    message, seen, is_claimed
):
    router = with_log_entry(None)
    router.join_replica(REPLICA_2)
    router.submit_call(**RESEND, accepted_by="add.one", seen=seen)
    assert ((CALLER, message) in router.receive(REPLICA_2, message)) == is_claimed


def test_the_replica_of_a_call_that_has_ended_meanwhile_joins_as_usual():
    router = with_log_entry()
    router.submit_call(**RESEND)
    router.receive(CALLER, Cancel(id=ID))
    assert (router.join_replica(), router.status().free) == ([], 1)


def test_only_the_replicas_of_open_calls_stay_awaited():
    router = with_log_entry()
    router.submit_call(**RESEND)
    for number in range(100):
        id = f"{number:032x}"
        router.dispatch_log[id] = Dispatch(id.encode(), router.now)
        router.submit_call(id=id, **RESEND)
        router.receive(CALLER, Cancel(id=id))
    assert len(router.core._calls._recovery._awaited) <= 2 + 64
    assert queried(router.join_replica()) == [(REPLICA_1, ID)]


@pytest.mark.parametrize(
    ("ready", "completed", "kept_s"),
    [
        ({"once": True}, True, 5),
        ({"once": True}, False, GUARANTEED_RETENTION_S),
        ({}, True, GUARANTEED_RETENTION_S),
        ({"once": True, "keep_ms": 1000}, True, GUARANTEED_RETENTION_S),
        ({"keep_ms": 1_000_000}, False, 1000),
    ],
)
def test_an_unclaimed_call_is_kept_for_its_caller_and_then_cancelled(ready, completed, kept_s):
    router = with_log_entry(completed=completed)
    router.join_replica(free=0, held=(ID,), **ready)
    router.now += kept_s - 0.5
    assert router.advance(0) == []
    assert (REPLICA_1, Cancel(id=ID)) in router.advance(0.5)
    assert (error(router.submit_call(**RESEND)).id, router.status().inflight) == (ID, 0)


@pytest.mark.parametrize("message", [Accept(id=ID), Result(id=ID)])
def test_a_call_that_only_its_replica_has_reported_is_found_by_its_resend(message):
    router = with_log_entry(None)
    router.join_replica()
    router.receive(REPLICA_1, message)
    assert queried(router.submit_call(**RESEND)) == [(REPLICA_1, ID)]


def test_a_draining_replica_is_kept_for_an_outcome_that_no_caller_has_claimed_yet():
    router = with_log_entry()
    router.join_replica(free=0, held=(ID,), once=True)
    router.receive(REPLICA_1, Result(id=ID))
    assert queried(router.submit_call(**RESEND)) == [(REPLICA_1, ID)]


def test_an_adopted_call_has_no_times_of_an_earlier_dispatch():
    router = with_sent_call()
    router.receive(REPLICA_1, Busy(id=ID))
    router.join_replica(REPLICA_2, free=0, held=(ID,))
    router.receive(REPLICA_2, Result(id=ID))
    assert (router.phase(), router.status().service_s) == ("answered", None)


def test_a_recovered_job_keeps_its_class_and_its_priority():
    router = with_log_entry(None)
    router.submit_call(id=OTHER_ID, keep_ms=60_000)
    router.submit_call(**RESEND, keep_ms=60_000, priority=5)
    del router.dispatch_log[ID]
    router.advance(0.25)
    router.submit_call(id=THIRD_ID)
    assert [id for _, id in dispatched(router.join_replica(slots=3, free=3))] == [
        THIRD_ID,
        ID,
        OTHER_ID,
    ]
