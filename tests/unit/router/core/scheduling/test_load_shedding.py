"""Which queued calls fail early, because the queue's throughput can't get them started in time."""

from __future__ import annotations

import pytest

from funker.protocol.messages import Result
from funker.router.core.events import Catalogue, Tick
from funker.router.core.state.queue import Queue
from tests.unit.router.core.harness import CALLER, REPLICA_1, RouterHarness, error, errors

IDS = [f"{n:032x}" for n in range(40)]


def with_backlog(*, run_s, served, calls=40, **fields):
    """Return a router whose queue has served 3 calls before, and `served` since the others came."""
    router = RouterHarness()
    router.attach_caller()
    router.join_replica()
    for id in ("aa" * 16, "bb" * 16, IDS[0]):
        router.submit_call(id=id, deadline_ms=600_000)
        if id != IDS[0]:
            router.now += run_s
            router.receive(REPLICA_1, Result(id=id))
            router.attach_caller()
    queued_at = router.now
    for id in IDS[1:calls]:
        router.submit_call(id=id, deadline_ms=20_000, **fields)
    for id in IDS[:served]:
        router.now += run_s
        router.attach_caller()
        router.receive(REPLICA_1, Result(id=id))
    return router, queued_at


def sweep_at(router, now):
    router.now = now
    return router.feed(Tick())


@pytest.mark.parametrize(
    ("run_s", "served", "waited_s", "kept"),
    [
        (0.75, 10, 9.5, 29),  # half of the time that the handler leaves isn't over yet
        (0.75, 10, 10, 18),  # 9 s are left at 1 call/s, and the throughput may still grow by 90 %
        (0.75, 10, 15, 4),
        (0.75, 1, 10, 2),
        (0.75, 0, 15, 39),  # without a throughput, there is no estimate
        (3.0, 3, 10, 5),  # at most a tenth of the deadline is kept for the handler
    ],
)
def test_the_calls_at_the_back_that_cannot_start_in_time_are_shed(run_s, served, waited_s, kept):
    router, queued_at = with_backlog(run_s=run_s, served=served)
    sweep_at(router, queued_at + waited_s)
    assert [id for id in IDS if router.phase(id) == "queued"] == IDS[served + 1 :][:kept]


def test_a_call_that_expires_in_a_moving_queue_is_told_of_the_overload():
    router, queued_at = with_backlog(run_s=1, served=2, calls=4)
    sent = sweep_at(router, queued_at + 20)
    assert errors(sent) == [(CALLER, "queue_full", True)]
    assert (error(sent).id, error(sent).function) == (IDS[3], "add")
    assert "2 have started in 20 s" in error(sent).message


def test_a_call_that_has_moved_to_another_queue_is_not_told_of_an_overload():
    router, queued_at = with_backlog(run_s=1, served=0, calls=2)
    for second in range(1, 12):  # the replica is silent until it is lost
        router.attach_caller()
        sweep_at(router, queued_at + second)
    router.feed(Catalogue({"shop_add": ("add",)}))
    expired = error(sweep_at(router, queued_at + 20))
    assert (expired.function, expired.code) == ("shop_add", "deadline_exceeded")


@pytest.mark.parametrize(("served", "fields"), [(0, {}), (1, {"keep_ms": 60_000})])
def test_a_job_or_a_call_in_a_standing_queue_waits_until_its_deadline(served, fields):
    router, queued_at = with_backlog(run_s=1, served=served, calls=served + 2, **fields)
    assert errors(sweep_at(router, queued_at + 19.9)) == []
    expired = error(sweep_at(router, queued_at + 20))
    assert (expired.code, expired.message) == (
        "deadline_exceeded",
        "waited 20 s in the queue; 1 replicas",
    )


def test_a_queue_is_searched_only_once_a_call_has_waited_long_enough(monkeypatch):
    router, queued_at = with_backlog(run_s=0.75, served=1)
    with monkeypatch.context() as patched:
        patched.setattr(Queue, "foreground", lambda _: pytest.fail("the queue was searched"))
        assert errors(sweep_at(router, queued_at + 5)) == []
    assert errors(sweep_at(router, queued_at + 9.2)) == []
    assert errors(sweep_at(router, queued_at + 15)) == [(CALLER, "queue_full", True)] * 37


def test_a_later_call_with_a_shorter_deadline_is_shed_first():
    router, queued_at = with_backlog(run_s=0.1, served=0)
    router.submit_call(id="cc" * 16, deadline_ms=1000)
    router.receive(REPLICA_1, Result(id=IDS[0]))
    assert error(sweep_at(router, queued_at + 0.6)).id == "cc" * 16
    assert errors(sweep_at(router, queued_at + 15)) == [(CALLER, "queue_full", True)] * 37


def test_calls_that_have_moved_to_another_queue_are_shed_there():
    router = RouterHarness()
    router.attach_caller()
    queued_at = router.now
    for id in IDS:
        router.submit_call(id=id, deadline_ms=20_000)
    router.feed(Catalogue({"shop_add": ("add",)}))
    router.join_replica(function="shop_add")
    assert errors(sweep_at(router, queued_at + 15)) == [(CALLER, "queue_full", True)] * 38


def test_calls_that_have_returned_to_the_queue_are_shed():
    router = RouterHarness()
    router.join_replica()
    for id in IDS:  # these leave the queue until their caller is attached
        router.submit_call(id=id, deadline_ms=2000)
    assert errors(router.advance(1.2)) == []
    router.attach_caller()
    assert errors(router.advance(0.5)) == [(CALLER, "queue_full", True)] * 38
