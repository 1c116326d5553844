"""How many jobs the router lets the job service send, and which backlog it records."""

from __future__ import annotations

import pytest

from funker.protocol.messages import Error, Result
from funker.protocol.retry_policy import CallPolicy
from funker.router.core.functions.catalogue import Catalogue
from funker.telemetry.job_backlog import Backlog
from tests.unit.router.core.harness import (
    CALLER,
    ID,
    OTHER_ID,
    REPLICA_1,
    REPLICA_2,
    THIRD_ID,
    RouterHarness,
    bye,
    load_failed,
)

JOB = {"keep_ms": 60_000}


def router_with(slots=0, *, share=0.0, once=False, **policy):
    router = RouterHarness()
    policies = {"add": CallPolicy(**policy), "add--next": CallPolicy(share=share)}
    router.feed(Catalogue({"add": (), "add--next": ()}, policies=policies))
    router.attach_caller()
    if slots:
        router.join_replica(slots=slots, free=slots, once=once)
    return router


def with_quick_jobs(slots, run_s=1 / 16, **options):
    """Return a router that has seen a job end so quickly. The job isn't acknowledged yet."""
    router = router_with(slots, **options)
    router.submit_call(id=THIRD_ID, **JOB)
    router.now += run_s
    router.receive(REPLICA_1, Result(id=THIRD_ID))
    return router


def capacity(router, jobs=0, name="add"):
    """Report a backlog. Return the slots and the lookahead."""
    return router.core.job_capacities(CALLER, {name: Backlog(jobs)}, router.now)[name][:2]


def test_jobs_get_their_own_slots_and_the_free_ones_but_not_those_of_other_calls():
    router = router_with(5)
    router.submit_call(id=ID, **JOB)
    router.submit_call(id=OTHER_ID, **JOB)
    router.submit_call(id=THIRD_ID)
    assert capacity(router) == (4, 0)


def test_max_inflight_limits_the_free_slots():
    assert capacity(router_with(5, max_inflight=2)) == (2, 0)


@pytest.mark.parametrize(("share", "slots"), [(0.1, 3), (0.0, 2)])
def test_a_canary_with_traffic_adds_its_slots(share, slots):
    router = router_with(2, share=share)
    router.join_replica(REPLICA_2, function="add--next")
    assert capacity(router) == (slots, 0)


def test_one_job_may_wait_for_its_turn_while_other_calls_have_all_slots():
    router = router_with(1)
    router.submit_call()
    router.submit_call(id=OTHER_ID, **JOB)
    assert capacity(router) == (0, 1)
    router.receive(REPLICA_1, bye(REPLICA_1, ID))
    assert capacity(router) == (0, 0), "the only replica is draining"


def test_no_slow_job_waits_behind_another():
    router = router_with(1)
    router.submit_call(**JOB)
    assert capacity(router) == (1, 0)


@pytest.mark.parametrize(
    ("slots", "run_s", "lookahead"), [(5, 1 / 16, 16), (5, 0.001, 64), (100, 0.001, 100)]
)
def test_a_fifth_of_a_second_of_quick_jobs_may_wait_for_each_slot(slots, run_s, lookahead):
    assert capacity(with_quick_jobs(slots, run_s)) == (slots, lookahead)


def test_no_job_waits_for_a_replica_that_runs_only_one_call():
    router = with_quick_jobs(1, once=True)
    router.join_replica(REPLICA_2, once=True)
    assert capacity(router) == (1, 0)


def test_no_job_waits_for_the_slot_of_a_job_that_turns_out_to_be_slow():
    router = with_quick_jobs(3)
    for id in (ID, OTHER_ID):
        router.submit_call(id=id, **JOB)
    router.now += 0.125
    assert capacity(router) == (3, 9)
    router.now += 0.125
    assert capacity(router) == (3, 3)


def test_no_job_waits_for_the_slot_of_a_job_that_waits_for_its_retry():
    router = with_quick_jobs(1, idempotent=True, retries=1, backoff=10)
    router.submit_call(**JOB)
    router.now += 1 / 16
    router.receive(REPLICA_1, Error(id=ID, code="function_error", message="no"))
    assert (router.phase(), capacity(router)) == ("retrying", (2, 3))


def test_a_backlog_beyond_the_free_slots_counts_as_queued():
    router = router_with(2)
    for jobs, queued in [(5, 3), (1, 0)]:
        capacity(router, jobs)
        assert router.status().queued == queued


def test_a_backlog_of_quick_jobs_is_no_demand_while_a_slot_is_free():
    router = with_quick_jobs(1)
    capacity(router, 50)
    assert router.status().queued == 0
    router.submit_call()
    capacity(router, 50)
    assert router.status().queued == 50


def test_a_backlog_asks_for_replicas_whenever_it_grows():
    router = router_with()
    for jobs, is_demand in [(2, True), (2, False), (3, True)]:
        assert capacity(router, jobs) == (0, 0)
        assert bool(router.core.take_demand(router.now)) == is_demand


def test_a_job_is_let_through_to_get_its_error_unless_that_is_a_load_failure():
    router = router_with()
    router.receive(REPLICA_1, load_failed())
    assert (capacity(router, 5), capacity(router, 5, "unknown")) == ((0, 0), (1, 64))
    router.feed(Catalogue({"mail": ()}, unrouted={"mail"}))
    assert capacity(router, 5, "mail") == (1, 0)


def test_the_run_time_of_a_canary_s_job_counts_for_its_function():
    router = router_with(share=1.0)
    router.join_replica(function="add--next")
    assert capacity(router) == (1, 0)
    router.submit_call(**JOB)
    router.now += 1 / 16
    router.receive(REPLICA_1, Result(id=ID))
    assert capacity(router) == (1, 3)
