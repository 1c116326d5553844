"""Prefetching: which calls a busy replica gets before its slot is free."""

from __future__ import annotations

from typing import Any

import pytest

from funker.protocol.messages import Ack, Busy, Error, Health, Result
from funker.protocol.retry_policy import CallPolicy
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.scheduling.prefetch import (
    MIN_SLOT_TIME_S,
    PREFETCH_WINDOW_S,
)
from funker.router.core.state.liveness import SWEEP_INTERVAL_S
from tests.unit.router.core.harness import (
    CALLER,
    REPLICA_1,
    REPLICA_2,
    RouterHarness,
    bye,
    dispatched,
)

IDS = [f"{n:032x}" for n in range(40)]
QUICK_S = 0.0005


def with_busy_replica(*, calls: int = 20, prefetch: int = 4, **policy) -> RouterHarness:
    """A replica that runs the first call, and the other calls in the queue."""
    router = RouterHarness()
    router.feed(Catalogue({"add": ()}, policies={"add": CallPolicy(**policy)}))
    router.attach_caller()
    router.join_replica(prefetch=prefetch)
    sent = [call for id in IDS[:calls] for call in dispatched(router.submit_call(id=id))]
    assert sent == [(REPLICA_1, IDS[0])], (
        "only an outcome shows that the replica is making progress"
    )
    return router


def finish(
    router: RouterHarness, number: int, *, after: float = QUICK_S, replica: bytes = REPLICA_1
) -> list[str]:
    """Let a call finish. Return the calls that the router then sends."""
    router.now += after
    return [id for _, id in dispatched(router.receive(replica, Result(id=IDS[number])))]


def test_each_outcome_refills_the_replica_in_queue_order() -> None:
    router = with_busy_replica()
    assert finish(router, 0) == IDS[1:6]
    assert finish(router, 1) == [IDS[6]]


def test_prefetched_calls_count_as_queued_and_their_wait_is_not_service_time() -> None:
    router = with_busy_replica()
    for number in range(6):
        finish(router, number, after=0.002)
    status = router.status()
    assert (status.inflight, status.queued) == (1, 13)
    assert status.service_s == pytest.approx(0.002)
    assert (router.last_record.queue_ms, router.last_record.run_ms) == (10, 2)


@pytest.mark.parametrize(("run_ms", "service_s"), [(3, 0.003), (0, MIN_SLOT_TIME_S)])
def test_the_round_trip_is_not_service_time(run_ms: int, service_s: float) -> None:
    router = with_busy_replica()
    router.now += 0.02
    router.receive(REPLICA_1, Result(id=IDS[0], times={"run": run_ms}))
    assert router.status().service_s == service_s


@pytest.mark.parametrize(("share_of_window", "prefetched"), [(0.1, 4), (0.4, 2), (1.1, 0)])
def test_slower_functions_prefetch_fewer_calls(share_of_window: float, prefetched: int) -> None:
    assert (
        len(finish(with_busy_replica(), 0, after=share_of_window * PREFETCH_WINDOW_S))
        == 1 + prefetched
    )


@pytest.mark.parametrize("settings", [{"prefetch": 0}, {"max_inflight": 10}])
def test_older_replicas_and_functions_with_a_concurrency_limit_get_one_call(settings) -> None:
    assert finish(with_busy_replica(**settings), 0) == [IDS[1]]


@pytest.mark.parametrize(
    "fields",
    [
        {"keep_ms": 1000, "source": f"job:{IDS[39]}"},
        {"upload": True},
        {"probe": True},
        {"visit": True, "stream": 100},
        {"body": bytes(64 * 1024 + 1)},
    ],
)
def test_jobs_and_large_calls_wait_in_the_router(fields: dict[str, Any]) -> None:
    router = with_busy_replica(calls=2)
    router.submit_call(id=IDS[2], **fields)
    assert finish(router, 0) == [IDS[1]]
    assert router.phase(IDS[2]) == "queued"


def test_a_replica_prefetches_only_its_fair_share_of_the_queue() -> None:
    router = with_busy_replica(calls=7, prefetch=16)
    assert dispatched(router.join_replica(REPLICA_2, prefetch=16)) == [(REPLICA_2, IDS[1])]
    assert finish(router, 0) == IDS[2:5]
    assert finish(router, 1, replica=REPLICA_2) == IDS[5:7]


def test_returned_calls_keep_their_order_and_avoid_the_stuck_replica() -> None:
    router = with_busy_replica()
    prefetched = finish(router, 0)[1:]
    for id in reversed(prefetched):
        assert dispatched(router.receive(REPLICA_1, Busy(id=id))) == []
    assert dispatched(router.advance(0.5)) == []
    assert dispatched(router.join_replica(REPLICA_2)) == [(REPLICA_2, prefetched[0])]


def test_a_draining_replica_gets_no_more_calls() -> None:
    router = with_busy_replica()
    running = finish(router, 0)[0]
    router.receive(REPLICA_1, bye(REPLICA_1, IDS[0], running))
    assert finish(router, 1) == []
    assert router.status().queued == 18


@pytest.mark.parametrize("trigger", ["the next call", "the sweep", "BYE", "the router's shutdown"])
def test_the_ack_for_a_busy_replica_is_deferred_until_a_trigger(trigger: str) -> None:
    router = RouterHarness()
    router.attach_caller()
    router.join_replica(prefetch=4, many_acks=True)
    router.submit_call(id=IDS[0])
    finish(router, 0)
    router.submit_call(id=IDS[1])
    assert router.receive(CALLER, Ack(id=IDS[0])) == []

    if trigger == "the next call":
        finish(router, 1)
        sent = router.submit_call(id=IDS[2])
    elif trigger == "the sweep":
        sent = router.advance(SWEEP_INTERVAL_S)
    elif trigger == "BYE":
        sent = router.receive(REPLICA_1, bye(REPLICA_1, *IDS[:2]))
    else:
        sent = router.core.close(router.now)

    assert (REPLICA_1, Ack(id=IDS[0])) in [message[:2] for message in sent]


def test_a_body_of_the_largest_size_is_prefetched() -> None:
    router = with_busy_replica(calls=2)
    router.submit_call(id=IDS[2], body=bytes(64 * 1024))
    assert finish(router, 0) == IDS[1:3]


def test_the_call_of_a_silent_caller_is_not_prefetched() -> None:
    router = with_busy_replica(calls=2)
    router.submit_call(b"silent", id=IDS[2])
    assert finish(router, 0) == [IDS[1]]


@pytest.mark.parametrize("state", ["draining", "unhealthy"])
def test_a_replica_out_of_the_rotation_is_not_refilled_while_it_runs_calls(state: str) -> None:
    router = with_busy_replica()
    held = finish(router, 0)
    router.join_replica(REPLICA_2)
    unhealthy = Health(failures=9, problem="status 500")
    router.receive(REPLICA_1, bye(REPLICA_1, *held) if state == "draining" else unhealthy)
    assert finish(router, 1) == []


def test_nothing_is_prefetched_while_a_job_waits_for_its_turn() -> None:
    router = with_busy_replica()
    finish(router, 0)
    router.submit_call(id=IDS[39], keep_ms=60_000)
    router.advance_with_pings(1, CALLER, replicas=[REPLICA_1])
    router.receive(REPLICA_1, Result(id=IDS[1], times={"run": 0}))
    assert router.phase(IDS[6]) == "queued"


def test_a_refusal_does_not_show_that_a_replica_makes_progress() -> None:
    router = with_busy_replica()
    finish(router, 0)
    refusal = Error(id=IDS[1], code="bad_request", message="no", retry_safe=True)
    assert dispatched(router.receive(REPLICA_1, refusal)) == []
