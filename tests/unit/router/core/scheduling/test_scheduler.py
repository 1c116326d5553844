"""Scheduling: replicas with several slots, concurrency limits, and the demand for replicas."""

from __future__ import annotations

import random
from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from funker.protocol.messages import Accept, Ack, Busy, Bye, Cancel, Error, Message, Ready, Result
from funker.protocol.retry_policy import CallPolicy
from funker.router.core.events import Unreachable
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.state.liveness import LOST_AFTER_S
from funker.router.core.state.replicas import BUSY_BACKOFF_MAX_S, BUSY_BACKOFF_S
from tests.unit.router.core.desk import (
    ANN,
    BOB,
    ID,
    ONE,
    OTHER_ID,
    SESSIONS,
    THIRD_ID,
    THREE,
    TWO,
    Desk,
    bye,
    failed,
    handed,
)

IDS = [f"{n:032x}" for n in range(40)]


def desk_with(*replicas: bytes, slots: int = 2, calls: int = 0, **rules) -> Desk:
    """A function with these rules, its replicas, and its calls."""
    desk = Desk()
    catalogue = Catalogue(
        {"add": ()}, desired_replicas={"add": len(replicas)}, policies={"add": CallPolicy(**rules)}
    )
    desk.sees(catalogue)
    desk.attach()
    for replica in replicas:
        desk.joins(replica, slots=slots, free=slots)
    for id in IDS[:calls]:
        desk.called(id=id)
    return desk


def busy(id: str, replica: bytes = ONE) -> Busy:
    return Busy(id=id, session=SESSIONS[replica])


def in_hand(desk: Desk, replica: bytes = ONE) -> list[str]:
    (row,) = [r for r in desk.state().replicas if r.session == SESSIONS[replica]]
    return [id for id in row.calls if desk.phase(id) in ("sent", "running")]


# Several places


def test_a_replica_has_a_call_for_each_slot_and_an_outcome_frees_a_slot() -> None:
    desk = desk_with(ONE, calls=3)
    assert in_hand(desk) == IDS[:2]
    assert handed(desk.hears(ONE, Result(id=IDS[0]))) == [(ONE, IDS[2])]
    assert handed(desk.hears(ONE, Result(id=IDS[2]))) == []
    assert desk.state().inflight == 1


def test_calls_go_to_replicas_in_turn() -> None:
    desk = desk_with(ONE, TWO, calls=4)
    assert (in_hand(desk, ONE), in_hand(desk, TWO)) == ([IDS[0], IDS[2]], [IDS[1], IDS[3]])


def test_an_outcome_that_is_repeated_frees_no_place_twice() -> None:
    desk = desk_with(ONE, calls=6)
    desk.hears(ONE, Result(id=IDS[0]))
    for _ in range(3):
        assert handed(desk.hears(ONE, Result(id=IDS[0]))) == []
    assert in_hand(desk) == IDS[1:3]


def test_a_reconnected_replica_has_the_free_slots_that_it_reports() -> None:
    """The replica runs a call and holds two outcomes."""
    desk = desk_with(ONE, slots=4, calls=3)
    for id in IDS[:2]:
        desk.hears(ONE, Result(id=id))
    desk.joins(slots=4, free=3, held=IDS[:3])
    for id in IDS[:2]:
        desk.hears(ONE, Result(id=id))
    for id in IDS[3:10]:
        desk.called(id=id)
    assert in_hand(desk) == IDS[2:6]
    assert handed(desk.hears(ONE, Result(id=IDS[2]))) == [(ONE, IDS[6])]


def test_a_new_router_finds_out_which_places_are_free() -> None:
    desk = Desk()
    desk.attach()
    desk.joins(slots=2, free=0, held=(ID, OTHER_ID))
    desk.called(id=THIRD_ID)
    desk.attach(BOB)
    desk.called(BOB, resend=True)
    assert handed(desk.hears(ONE, Result(id=ID))) == [(ONE, THIRD_ID)]
    assert handed(desk.hears(ONE, Result(id=OTHER_ID))) == []
    desk.called(id=IDS[0])
    assert set(in_hand(desk)) == {THIRD_ID, IDS[0]}


def test_a_cancelled_call_keeps_its_slot_until_the_replica_reports_its_end() -> None:
    desk = desk_with(ONE, slots=1, calls=2)
    desk.hears(ONE, Accept(id=IDS[0]))
    desk.hears(ANN, Cancel(id=IDS[0]))
    assert handed(desk.lives(1, ANN, pings=[ONE])) == []
    said = desk.hears(ONE, Error(id=IDS[0], code="cancelled", message="killed"))
    assert handed(said) == [(ONE, IDS[1])]


# Slots taken by direct calls


def test_a_busy_replica_gets_the_call_again_after_a_rest_and_not_at_once() -> None:
    desk = desk_with(ONE, calls=2)
    assert handed(desk.hears(ONE, busy(IDS[1]))) == []
    assert desk.phase(IDS[1]) == "queued"
    assert handed(desk.waits(BUSY_BACKOFF_S / 2)) == []
    assert handed(desk.waits(BUSY_BACKOFF_S)) == [(ONE, IDS[1])]


def test_a_replica_that_stays_busy_is_asked_ever_more_rarely() -> None:
    desk = desk_with(ONE, slots=1, calls=1)
    asked = 0
    end = desk.now + 10
    desk.hears(ONE, busy(IDS[0]))
    while desk.now < end:
        for replica, id in handed(desk.lives(0.001, ANN, pings=[ONE])):
            asked += 1
            assert desk.hears(replica, busy(id)) == []
    assert 30 <= asked <= 10 / BUSY_BACKOFF_MAX_S + 10


def test_calls_that_cross_with_a_busy_count_as_a_single_refusal() -> None:
    desk = desk_with(ONE, slots=8, calls=8)
    for id in IDS[:8]:
        desk.hears(ONE, busy(id))
    assert [id for _, id in handed(desk.waits(1.5 * BUSY_BACKOFF_S))] == [IDS[7]]


def test_a_busy_that_comes_after_the_calls_end_frees_its_place_too() -> None:
    desk = desk_with(ONE, slots=1, calls=1)
    desk.hears(ANN, Cancel(id=IDS[0]))
    desk.waits(1)
    assert desk.phase(IDS[0]) is None
    desk.called(id=IDS[1])
    desk.hears(ONE, busy(IDS[0]))
    assert handed(desk.waits(2 * BUSY_BACKOFF_S)) == [(ONE, IDS[1])]


def test_a_call_that_comes_back_past_its_deadline_is_not_handed_out_again() -> None:
    desk = desk_with(ONE, TWO, slots=1)
    desk.called(id=ID, deadline_ms=100)
    desk.waits(0.2)
    said = desk.hears(ONE, busy(ID))
    assert [m.code for _, m in said if isinstance(m, Error)] == ["deadline_exceeded"]
    assert handed(said) == []


def test_a_call_isnt_sent_to_a_replica_with_an_open_question_about_the_call() -> None:
    """The replica's BUSY to the second question would count as a refusal, while the call runs."""
    desk = desk_with(ONE, slots=1, calls=1)
    desk.called(id=IDS[0], resend=True)
    desk.joins(slots=1)  # the replica doesn't have the call, and was asked twice
    assert handed(desk.hears(ONE, busy(IDS[0]))) == []
    assert handed(desk.lives(1, ANN, pings=[ONE])) == []
    assert desk.hears(ONE, busy(IDS[0])) == []
    assert handed(desk.lives(1, ANN, pings=[ONE])) == [(ONE, IDS[0])]


def test_an_old_unanswered_question_no_longer_keeps_a_replica_from_the_call() -> None:
    desk = desk_with(ONE, slots=1, calls=1)
    desk.called(id=IDS[0], resend=True)
    desk.joins(slots=1)
    desk.hears(ONE, busy(IDS[0]))
    assert handed(desk.lives(LOST_AFTER_S + 1, ANN, pings=[ONE])) == [(ONE, IDS[0])]


def test_a_call_with_an_open_question_goes_to_another_replica() -> None:
    desk = desk_with(ONE, slots=1, calls=1)
    desk.called(id=IDS[0], resend=True)
    desk.joins(TWO, slots=1)
    assert handed(desk.joins(slots=1)) == []
    assert handed(desk.hears(ONE, busy(IDS[0]))) == [(TWO, IDS[0])]


def test_an_outcome_ends_the_rest() -> None:
    desk = desk_with(ONE, slots=2, calls=3)
    desk.hears(ONE, busy(IDS[1]))
    assert handed(desk.hears(ONE, Result(id=IDS[0]))) == [(ONE, IDS[1])]


def test_places_that_were_taken_are_all_found_again() -> None:
    desk = desk_with(ONE, slots=4, calls=4)
    for id in IDS[1:4]:
        desk.hears(ONE, busy(id))
    desk.lives(5 * BUSY_BACKOFF_MAX_S, ANN, pings=[ONE])
    assert len(in_hand(desk)) == 4


def test_places_that_a_replica_joins_without_are_found() -> None:
    desk = desk_with()
    desk.joins(slots=2, free=0)
    desk.called()
    assert handed(desk.lives(2 * BUSY_BACKOFF_MAX_S, ANN, pings=[ONE])) == [(ONE, ID)]


def test_a_one_shot_replica_that_reconnects_with_its_call_gets_no_other() -> None:
    desk = desk_with()
    desk.joins(once=True)
    desk.joins(once=True, free=0, held=(OTHER_ID,))
    desk.called()
    assert handed(desk.lives(2 * BUSY_BACKOFF_MAX_S, ANN, pings=[ONE])) == []


def test_a_busy_to_a_question_takes_no_place() -> None:
    desk = desk_with(ONE, calls=1)
    desk.joins(slots=2, free=2)
    assert handed(desk.hears(ONE, busy(IDS[0]))) == [(ONE, IDS[0])]


def test_a_call_that_could_not_be_sent_gives_its_place_back() -> None:
    desk = desk_with(ONE, slots=1, calls=1)
    desk.sees(Unreachable(ONE, IDS[0]))
    assert desk.state().inflight == 0
    assert handed(desk.joins(slots=1, free=1)) == [(ONE, IDS[0])]


# How many at once


def test_no_more_calls_run_than_may() -> None:
    desk = desk_with(ONE, TWO, calls=4, max_inflight=3)
    assert desk.state().inflight == 3
    assert desk.phase(IDS[3]) == "queued"
    assert handed(desk.hears(TWO, Result(id=IDS[1]))) == [(TWO, IDS[3])]


def test_orphans_count_as_running_calls() -> None:
    desk = desk_with(max_inflight=1)
    desk.joins(slots=2, free=1, held=(ID,))
    assert handed(desk.called(id=OTHER_ID)) == []
    assert desk.called(id=ID, resend=True) != []
    assert handed(desk.hears(ONE, Result(id=ID))) == [(ONE, OTHER_ID)]


def test_a_higher_limit_lets_calls_go_at_once() -> None:
    desk = desk_with(ONE, TWO, calls=4, max_inflight=1)
    more = Catalogue({"add": ()}, policies={"add": CallPolicy(max_inflight=2)})
    assert len(handed(desk.sees(more))) == 1
    assert len(handed(desk.sees(Catalogue({"add": ()})))) == 2


def _acknowledged(desk: Desk) -> list[tuple[bytes, Message]]:
    return desk.hears(ANN, Ack(id=IDS[0]))  # another router has answered the call


@pytest.mark.parametrize(
    "end",
    [
        pytest.param(lambda desk: desk.hears(ONE, Result(id=IDS[0])), id="an answer"),
        pytest.param(
            lambda desk: desk.hears(ONE, Error(id=IDS[0], code="function_error", message="no")),
            id="an error",
        ),
        pytest.param(lambda desk: desk.hears(ONE, bye()), id="a farewell"),
        pytest.param(lambda desk: desk.hears(ONE, failed()), id="a failure"),
        pytest.param(_acknowledged, id="an acknowledgement"),
        pytest.param(lambda desk: desk.lives(12, ANN, pings=[TWO]), id="a loss"),
        pytest.param(
            lambda desk: [*desk.hears(ANN, Cancel(id=IDS[0])), *desk.waits(1)], id="a cancellation"
        ),
        pytest.param(
            lambda desk: desk.joins(ONE, session="ee" * 16), id="another life of the replica"
        ),
    ],
)
def test_however_a_call_ends_the_next_may_run(end) -> None:
    desk = desk_with(ONE, TWO, slots=1, calls=2, max_inflight=1)
    assert in_hand(desk) == [IDS[0]]
    assert handed(end(desk))[:1] in ([(TWO, IDS[1])], [(TWO, IDS[0])])
    assert desk.state().inflight == 1


def test_a_call_without_its_caller_makes_room_for_the_next_call() -> None:
    desk = desk_with(ONE, TWO, slots=1, calls=1, max_inflight=1)
    desk.attach(BOB)
    desk.called(BOB, id=OTHER_ID)
    assert handed(desk.lives(12, BOB, pings=[ONE, TWO])) == [(TWO, OTHER_ID)]


# All of it in any order


@given(
    st.integers(0, 2**32),
    st.integers(1, 3),
    st.none() | st.integers(1, 4),
    st.booleans(),
    st.integers(0, 2),
)
@settings(max_examples=300, deadline=None)
def test_places_and_limits_hold_whatever_is_said(
    seed: int, slots: int, limit: int | None, idempotent: bool, retries: int
) -> None:
    policy = CallPolicy(idempotent=idempotent, retries=retries, backoff=0.05, max_inflight=limit)
    chance = random.Random(seed)
    desk = desk_with(max_inflight=limit)
    desk.sees(Catalogue({"add": ()}, policies={"add": policy}))
    made: list[str] = []
    for _ in range(chance.randrange(1, 80)):
        replica = chance.choice([ONE, TWO, THREE])
        id = chance.choice(made) if made else ID
        match chance.randrange(12):
            case 0 | 1 | 2:
                made.append(IDS[len(made) % len(IDS)])
                desk.called(id=made[-1], resend=chance.random() < 0.2)
            case 3 | 4:
                held = chance.sample(made, chance.randrange(min(len(made), 2) + 1))
                desk.joins(replica, slots=slots, free=chance.randrange(slots + 1), held=held)
            case 5:
                desk.hears(replica, Accept(id=id))
            case 6:
                desk.hears(replica, Result(id=id))
            case 7:
                code = chance.choice(["function_error", "init_failed", "cancelled"])
                safe = code == "init_failed"
                desk.hears(replica, Error(id=id, code=code, message="no", retry_safe=safe))
            case 8:
                desk.hears(replica, busy(id, replica))
            case 9:
                desk.hears(ANN, chance.choice([Ack(id=id), Cancel(id=id)]))
            case 10:
                event = chance.choice([Bye(replica="x", session=SESSIONS[replica]), None])
                if event is None:
                    desk.sees(Unreachable(replica, id))
                else:
                    desk.hears(replica, event)
            case _:
                desk.lives(chance.choice([0.01, 0.3, 2.0]), ANN, pings=[ONE, TWO, THREE])
        check(desk, limit)


def check(desk: Desk, limit: int | None) -> None:
    rows, open = desk.dispatch._replicas, desk.dispatch._open
    for pool in rows.pools.values():
        replicas = [rows.require(peer) for peer in pool.replicas]
        assert pool.inflight == sum(len(r.running) + len(r.orphans) for r in replicas)
        assert pool.draining == sum(r.draining for r in replicas)
        for replica in replicas:
            given = {id for id, call in replica.calls.items() if call.phase.value != "answered"}
            assert replica.running == given & replica.running
            assert replica.running <= {i for i, c in open.items() if c.replica == replica.peer}
            assert replica.free >= 0
            assert (replica.peer in pool.free) <= (replica.free > 0)
        if pool.queue and pool.free and limit is not None:
            standing = [r for r in replicas if r.peer in pool.free and not r.is_suspect(desk.now)]
            assert pool.inflight >= limit or not standing
    sent = [call for call in open.values() if call.phase.value in ("sent", "running")]
    for call in sent:
        assert call.replica is not None
        assert call.id in rows.require(call.replica).running


# When more are asked for


def demanded(desk: Desk) -> set[str]:
    assert desk.dispatch.has_demand == bool(desk.dispatch._scheduler.needs_replicas)
    return set(desk.dispatch.take_demand(desk.now))


def test_a_call_without_a_replica_is_reported_once() -> None:
    desk = desk_with(calls=1)
    (told,) = desk.dispatch.take_demand(desk.now).values()
    assert (told.queued, told.starting, told.free, told.replicas) == (1, 0, 0, [])
    assert demanded(desk) == set()


def test_calls_for_starting_replicas_arent_reported() -> None:
    desk = Desk()
    desk.sees(Catalogue({"add": ()}, desired_replicas={"add": 2}))
    desk.attach()
    for id in IDS[:2]:
        desk.called(id=id)
    assert (demanded(desk), desk.state().starting) == (set(), 2)
    desk.called(id=IDS[2])
    assert demanded(desk) == {"add"}


def test_calls_with_replicas_or_at_their_limit_arent_reported() -> None:
    assert demanded(desk_with(ONE, slots=1, calls=1)) == set()
    assert demanded(desk_with(ONE, slots=1, calls=2)) == {"add"}
    assert demanded(desk_with(ONE, slots=1, calls=2, max_inflight=1)) == set()


def test_calls_of_unknown_functions_arent_reported() -> None:
    desk = Desk()
    desk.attach()
    desk.called()
    assert demanded(desk) == set()


def test_a_call_is_reported_even_before_its_caller_is_attached() -> None:
    desk = Desk()
    desk.sees(Catalogue({"add": ()}, desired_replicas={"add": 0}))
    desk.called()
    assert demanded(desk) == {"add"}


# What is measured


def test_the_status_tells_the_load_of_a_function() -> None:
    desk = desk_with(ONE, slots=1)
    desk.joins(TWO, once=True)
    desk.called(id=IDS[0])
    desk.called(id=IDS[1])
    desk.called(id=IDS[2])
    desk.waits(0.5)
    state = desk.state()
    assert (state.inflight, state.queued, state.waiting_s) == (2, 1, 0.5)
    assert (state.arrivals, state.arrivals_fast) == (pytest.approx(0.05), 0.5)
    assert (state.service_s, state.recycle_s, state.last_call_s) == (None, None, 0.5)
    desk.hears(TWO, Result(id=IDS[1]))
    assert desk.state().service_s == 0.5
    assert desk.state().starting == 0, "one was wanted"
    desk.waits(0.7)
    desk.hears(b"four", _ready_after("add.two"))
    assert desk.state().recycle_s == pytest.approx(0.7)


@pytest.mark.parametrize(
    "outcome", [Result(id=ID), Error(id=ID, code="function_error", message="no")]
)
def test_the_status_has_the_usage_that_replicas_report(outcome: Result | Error) -> None:
    desk = desk_with(ONE, slots=1)
    desk.called()
    desk.waits(0.1)
    desk.hears(ONE, outcome.replace(process={"cpu_us": 1000, "uncontended_us": 4000}))
    state = desk.state()
    assert (state.service_s, state.uncontended_s, state.cpu_share) == (0.1, 0.004, 0.25)


def test_the_status_shows_how_long_calls_have_run() -> None:
    desk = desk_with(ONE, slots=2)
    assert desk.state().running_s is None
    desk.called(id=IDS[0])
    desk.waits(0.4)
    desk.called(id=IDS[1])
    desk.waits(0.2)
    assert (desk.state().running_s, desk.state().overdue) == (0.6, 1)
    desk.hears(ONE, Result(id=IDS[0]))
    desk.waits(0.5)
    assert (desk.state().running_s, desk.state().overdue) == (0.7, 0)


def test_the_status_shows_whether_the_oldest_call_has_waited_for_a_cold_start() -> None:
    desk = desk_with(calls=2)
    desk.sees(Catalogue({"add": ()}, desired_replicas={"add": 1}))
    desk.waits(0.2)
    desk.joins(ONE, slots=1, free=1)
    desk.called(id=IDS[2])
    assert (desk.state().queued, desk.state().cold_backlog) == (2, True)
    desk.hears(ONE, Result(id=IDS[0]))
    assert (desk.state().queued, desk.state().cold_backlog) == (1, False)


def _ready_after(name: str) -> Message:
    return Ready(function="add", replica=name, session="dd" * 16, once=True)


def test_a_one_shot_replica_counts_as_missing_after_its_answer() -> None:
    desk = Desk()
    desk.sees(Catalogue({"add": ()}, desired_replicas={"add": 1}))
    desk.attach()
    desk.joins(once=True)
    desk.called()
    assert desk.state().starting == 0
    desk.hears(ONE, Result(id=ID))
    assert (desk.state().starting, desk.state().inflight) == (1, 0)
    desk.hears(ANN, Ack(id=ID))
    assert desk.state().starting == 1


def test_a_resent_call_is_no_new_arrival() -> None:
    desk = desk_with()
    desk.called(resend=True)
    desk.lives(5, ANN)
    assert desk.state().last_call_s is None


def test_known_functions_have_a_status_before_their_first_call() -> None:
    desk = Desk()
    desk.sees(Catalogue({"add": ()}, desired_replicas={"add": 3}))
    assert desk.dispatch.status(desk.now)["add"].starting == 3


def outcomes_of(calls: int, deadline_s: int, seconds_each: Sequence[float]) -> list[str]:
    """Return the outcomes of so many calls at once, if the n-th run takes so long."""
    desk = Desk()
    desk.attach()
    desk.joins(slots=1)
    ids = [f"{n:032x}" for n in range(calls)]
    said = [each for id in ids for each in desk.called(id=id, deadline_ms=deadline_s * 1000)]
    ended, running = [], [id for _, id in handed(said)]
    for seconds in seconds_each:
        said = desk.lives(seconds, ANN, pings=[ONE])
        if running:
            said += desk.hears(ONE, Result(id=running.pop(), body=b""))
        running += [id for _, id in handed(said)]
        for _, message in said:
            if isinstance(message, Result | Error):
                ended.append("answered" if isinstance(message, Result) else message.code)
                desk.hears(ANN, Ack(id=str(message.id)))
    return ended


def test_calls_that_cant_start_in_time_end_early_and_the_others_wait_on() -> None:
    ended = outcomes_of(200, deadline_s=60, seconds_each=[1.0] * 60)
    assert len(ended) == 200
    assert set(ended) == {"answered", "queue_full"}
    assert ended.count("answered") >= 59
    assert ended[:29] == ["answered"] * 29, "nobody is sent away before half of its time is over"


def test_calls_wait_on_if_new_replicas_may_still_serve_them() -> None:
    ended = outcomes_of(80, deadline_s=60, seconds_each=[1.0] * 30 + [0.5] * 60)
    assert ended == ["answered"] * 80
