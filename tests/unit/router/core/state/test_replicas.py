"""The slots of replicas, their backoff after BUSY, cold starts, and pools that fall asleep."""

from __future__ import annotations

import pytest

from funker.protocol.retry_policy import CallPolicy
from funker.router.core.state import replicas as replicas_module
from funker.router.core.state.deadlines import Deadlines
from funker.router.core.state.queue import Limits
from funker.router.core.state.replicas import Replicas
from tests.unit.router.core.harness import (
    ID,
    OTHER_ID,
    REPLICA_1,
    REPLICA_2,
    a_call,
    a_ready,
    load_failed,
)


@pytest.fixture
def deadlines():
    return Deadlines()


@pytest.fixture
def replicas(deadlines):
    return Replicas(Limits(), deadlines, 0)


def join(replicas, peer=REPLICA_1, now=10, **ready):
    return replicas.join(peer, a_ready(peer, **ready), now)


# Slots


def test_the_backoff_after_busy_doubles_up_to_a_limit_and_ends_after_a_quiet_second(
    replicas, deadlines
):
    replica, now, delays_ms = join(replicas), 10.0, []
    for pause_s in (*[0.5] * 8, 1, 1.25):
        now += pause_s
        replicas.on_slot_taken(replica, now)
        assert (replica.free, replicas.make_available(replica)) == (0, False)
        delays_ms.append(round((deadlines.next_at - now) * 1000))
        assert [*deadlines.pop_due(now + 0.25)] == [replica]
        replicas.end_backoff(replica, now)
        assert REPLICA_1 in replica.pool.free
    assert delays_ms == [2, 4, 8, 16, 32, 64, 128, 250, 250, 2]


@pytest.mark.parametrize(
    ("ready", "backs_off"), [({}, False), ({"slots": 2}, True), ({"free": 0, "once": True}, False)]
)
def test_a_reusable_replica_that_joins_with_busy_slots_is_probed_until_it_leaves(
    replicas, deadlines, ready, backs_off
):
    replica = join(replicas, **ready)
    assert (replica in deadlines) == backs_off
    replicas.forget(REPLICA_1)
    assert replica not in deadlines


@pytest.mark.parametrize("reason", ["draining", "refused", "ejected"])
def test_a_freed_slot_of_a_replica_out_of_the_rotation_is_not_offered(replicas, deadlines, reason):
    replica = join(replicas, slots=2, free=2)
    if reason == "ejected":
        replicas.set_ejected(replica, is_ejected=True)
    elif reason == "refused":
        replicas.refuse(replica, "its key is unknown")
    else:
        replicas.drain(replica)
    replicas.free_slot(replica)
    assert (replicas.make_available(replica), replica.pool.free) == (False, {})
    assert replica.pool.serving(10) == ([replica] if reason == "ejected" else [])


def test_a_replica_becomes_available_once_and_serves_until_it_is_silent(replicas):
    replica = join(replicas)
    assert [replicas.make_available(replica) for _ in range(2)] == [True, False]
    assert [replica.pool.serving(now) for now in (11, 12)] == [[replica], []]


def test_unclaimed_calls_count_towards_max_inflight_until_they_are_released(replicas, deadlines):
    replicas.update({"add": 1}, {"add": CallPolicy(max_inflight=2)}, 0)
    replica = join(replicas)
    for id in (ID, OTHER_ID, ID):
        replicas.add_orphan(id, replica, 50)
    assert (replica.pool.spare_concurrency, replicas.unblocked) == (0, set())
    replicas.release_orphan(ID)
    assert (replica.orphans, replicas.unblocked) == ({OTHER_ID}, {replica.pool})
    assert [orphan.id for orphan in deadlines.pop_due(50)] == [OTHER_ID]


def test_the_latest_replicas_that_have_left_are_remembered_with_their_calls(replicas, monkeypatch):
    monkeypatch.setattr(replicas_module, "MAX_DEPARTED_REPLICAS", 1)
    replicas.update({"add": 3}, {}, 0)
    for peer in (REPLICA_1, REPLICA_2):
        replicas.drain(join(replicas, peer), {ID})
    cases = [(REPLICA_1, OTHER_ID), (REPLICA_2, OTHER_ID), (REPLICA_2, ID)]
    assert [replicas.has_left_without(*case) for case in cases] == [False, True, False]
    status = replicas.pool("add").status(10)
    assert (status.draining, status.starting, replicas.require(REPLICA_1).status(10).leaving) == (
        2,
        3,
        True,
    )


def test_a_call_that_has_begun_to_stream_may_not_run_twice(replicas):
    assert [
        replicas.may_run_twice(a_call(idempotent=True, seen=seen), "add") for seen in (0, 1)
    ] == [True, False]


@pytest.mark.parametrize(
    ("desired", "is_reached"), [({"add": 1}, True), ({"add": 2}, False), ({}, False)]
)
def test_a_function_is_at_its_desired_count_only_if_that_is_known_and_reached(
    replicas, desired, is_reached
):
    replicas.update(desired, {}, 0)
    assert not replicas.is_at_desired_count("add")
    join(replicas)
    assert replicas.is_at_desired_count("add") == is_reached


# Cold starts


def test_a_cold_start_lasts_from_the_scale_up_to_the_first_replica(replicas):
    pool = replicas.pool("add")
    replicas.update({"add": 2}, {}, 10)
    assert (pool.status(11).without_replica_s, pool.cold_ms(0, 20)) == (1, None)
    join(replicas, now=12, slots=4, free=4)
    join(replicas, REPLICA_2, now=13, slots=4, free=4)
    status = pool.status(13)
    assert (status.start_s, status.without_replica_s, status.slots) == (2, None, 4)
    assert [pool.cold_ms(*span) for span in [(0, 20), (11.5, 20), (12, 20), (0, 10)]] == [
        2000,
        500,
        None,
        None,
    ]
    for peer in (REPLICA_1, REPLICA_2):
        replicas.forget(peer)
    assert pool.status(15).without_replica_s == 2


@pytest.mark.parametrize("desired", [0, 1])
def test_a_replica_that_was_not_waited_for_is_no_cold_start(replicas, desired):
    pool = join(replicas).pool if desired else replicas.pool("add")
    replicas.update({"add": desired}, {}, 10)
    assert pool.status(11).without_replica_s is None
    assert join(replicas, REPLICA_2, now=12).pool.status(12).start_s is None


# Sleep


@pytest.mark.parametrize(
    "wake",
    [
        pytest.param(lambda replicas, _: join(replicas), id="a replica"),
        pytest.param(lambda _, pool: pool.queue.push(ID, None, 1), id="a call"),
        pytest.param(lambda replicas, _: replicas.update_some({"add": 1}, {}, 0), id="a scale-up"),
        pytest.param(lambda _, pool: pool.jobs.record_backlog(1, 0, 100), id="a backlog"),
        pytest.param(lambda _, pool: pool.load_failures.add(load_failed(), 100), id="a failure"),
        pytest.param(
            lambda _, pool: pool.crashes.add("exited", at=100, uptime_s=1, count=3),
            id="a crash loop",
        ),
        pytest.param(lambda _, pool: pool.demand.arrived(39), id="a recent call"),
        pytest.param(lambda replicas, _: replicas.update({"idle": 0}, {}, 0), id="its removal"),
    ],
)
def test_a_function_without_replicas_sleeps_unless_something_may_change(replicas, wake):
    replicas.update({"add": 0, "idle": 0}, {}, 0)
    replicas.pool("idle").demand.arrived(38.5)
    wake(replicas, replicas.pool("add"))
    assert (replicas.deactivate_sleeping(100), [*replicas.active]) == (["idle"], ["add"])


@pytest.mark.parametrize(
    ("desired", "is_active"), [({"add": 0}, False), ({"add": 1}, True), ({}, True)]
)
def test_a_sleeping_function_is_followed_again_once_it_is_scaled_up_or_removed(
    replicas, desired, is_active
):
    replicas.update({"add": 0}, {}, 0)
    replicas.pool("add")
    replicas.deactivate_sleeping(100)
    replicas.update(desired, {}, 100)
    assert ("add" in replicas.active) == is_active


def test_only_an_unknown_function_without_replicas_and_calls_is_dropped(replicas):
    join(replicas)
    replicas.pool("queued").queue.push(ID, None, 1)
    assert [replicas.pool(name).starting for name in ("deployed", "unknown")] == [0, 0]
    assert replicas.drop_empty({"deployed"}) == ["unknown"]
