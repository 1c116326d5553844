"""Prefetching: which calls a busy replica gets before its slot is free."""

from __future__ import annotations

from typing import Any

import pytest

from funker.protocol.messages import Ack, Busy, Result
from funker.protocol.retry_policy import CallPolicy
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.scheduling.prefetch import (
    MAX_PREFETCH_BODY_BYTES,
    MIN_SLOT_TIME_S,
    PREFETCH_WINDOW_S,
)
from funker.router.core.state.liveness import SWEEP_INTERVAL_S
from tests.unit.router.core.desk import ANN, ONE, TWO, Desk, bye, handed

IDS = [f"{n:032x}" for n in range(40)]
QUICK_S = 0.0005


def busy_desk(*, calls: int = 20, prefetch: int = 4, **policy) -> Desk:
    """A replica that runs the first call, and the other calls in the queue."""
    desk = Desk()
    desk.sees(Catalogue({"add": ()}, policies={"add": CallPolicy(**policy)}))
    desk.attach()
    desk.joins(prefetch=prefetch)
    sent = [call for id in IDS[:calls] for call in handed(desk.called(id=id))]
    assert sent == [(ONE, IDS[0])], "only an outcome shows that the replica is making progress"
    return desk


def finish(desk: Desk, number: int, *, after: float = QUICK_S, replica: bytes = ONE) -> list[str]:
    """Let a call finish. Return the calls that the router then sends."""
    desk.now += after
    return [id for _, id in handed(desk.hears(replica, Result(id=IDS[number])))]


def test_each_outcome_refills_the_replica_in_queue_order() -> None:
    desk = busy_desk()
    assert finish(desk, 0) == IDS[1:6]
    assert finish(desk, 1) == [IDS[6]]


def test_prefetched_calls_count_as_queued_and_their_wait_is_not_service_time() -> None:
    desk = busy_desk()
    for number in range(6):
        finish(desk, number, after=0.002)
    status = desk.state()
    assert (status.inflight, status.queued) == (1, 13)
    assert status.service_s == pytest.approx(0.002)
    assert (desk.record.queue_ms, desk.record.run_ms) == (10, 2)


@pytest.mark.parametrize(("run_ms", "service_s"), [(3, 0.003), (0, MIN_SLOT_TIME_S)])
def test_the_round_trip_is_not_service_time(run_ms: int, service_s: float) -> None:
    desk = busy_desk()
    desk.now += 0.02
    desk.hears(ONE, Result(id=IDS[0], times={"run": run_ms}))
    assert desk.state().service_s == service_s


@pytest.mark.parametrize(("share_of_window", "prefetched"), [(0.1, 4), (0.4, 2), (1.1, 0)])
def test_slower_functions_prefetch_fewer_calls(share_of_window: float, prefetched: int) -> None:
    assert len(finish(busy_desk(), 0, after=share_of_window * PREFETCH_WINDOW_S)) == 1 + prefetched


@pytest.mark.parametrize("settings", [{"prefetch": 0}, {"max_inflight": 10}])
def test_older_replicas_and_functions_with_a_concurrency_limit_get_one_call(settings) -> None:
    assert finish(busy_desk(**settings), 0) == [IDS[1]]


@pytest.mark.parametrize(
    "fields",
    [
        {"keep_ms": 1000, "source": f"job:{IDS[39]}"},
        {"upload": True},
        {"probe": True},
        {"body": bytes(MAX_PREFETCH_BODY_BYTES + 1)},
    ],
)
def test_jobs_and_large_calls_wait_in_the_router(fields: dict[str, Any]) -> None:
    desk = busy_desk(calls=2)
    desk.called(id=IDS[2], **fields)
    assert finish(desk, 0) == [IDS[1]]
    assert desk.phase(IDS[2]) == "queued"


def test_a_replica_leaves_the_others_their_share() -> None:
    desk = busy_desk(calls=7, prefetch=16)
    assert handed(desk.joins(TWO, prefetch=16)) == [(TWO, IDS[1])]
    assert finish(desk, 0) == IDS[2:5]
    assert finish(desk, 1, replica=TWO) == IDS[5:7]


def test_returned_calls_keep_their_order_and_avoid_the_stuck_replica() -> None:
    desk = busy_desk()
    prefetched = finish(desk, 0)[1:]
    for id in reversed(prefetched):
        assert handed(desk.hears(ONE, Busy(id=id))) == []
    assert handed(desk.waits(0.5)) == []
    assert handed(desk.joins(TWO)) == [(TWO, prefetched[0])]


def test_a_draining_replica_gets_no_more_calls() -> None:
    desk = busy_desk()
    running = finish(desk, 0)[0]
    desk.hears(ONE, bye(ONE, IDS[0], running))
    assert finish(desk, 1) == []
    assert desk.state().queued == 18


@pytest.mark.parametrize("trigger", ["the next call", "the sweep", "BYE", "the router's shutdown"])
def test_the_ack_for_a_busy_replica_waits_for(trigger: str) -> None:
    desk = Desk()
    desk.attach()
    desk.joins(prefetch=4, many_acks=True)
    desk.called(id=IDS[0])
    finish(desk, 0)
    desk.called(id=IDS[1])
    assert desk.hears(ANN, Ack(id=IDS[0])) == []

    if trigger == "the next call":
        finish(desk, 1)
        sent = desk.called(id=IDS[2])
    elif trigger == "the sweep":
        sent = desk.waits(SWEEP_INTERVAL_S)
    elif trigger == "BYE":
        sent = desk.hears(ONE, bye(ONE, *IDS[:2]))
    else:
        sent = desk.dispatch.close(desk.now)

    assert (ONE, Ack(id=IDS[0])) in [message[:2] for message in sent]
