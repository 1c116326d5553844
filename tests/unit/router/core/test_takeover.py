"""When a standby router takes over, and when it doesn't."""

from __future__ import annotations

import random
from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from funker.router.core.takeover import (
    HUNG_TIMEOUT_S,
    MAX_SILENCE_PER_PROBE_S,
    STALE_CATALOGUE_MARGIN_S,
    TAKEOVER_STAGGER_S,
    UNREACHABLE_TIMEOUT_S,
    ActiveRouter,
    ControlPort,
    Standby,
    should_step_down,
)
from tests.effort import case_count

ANSWERS, LISTENS, CLOSED, SILENT = ControlPort


def takes_over_after(
    standby: Standby, *ports: ControlPort, begin: float = 0.0, ahead: int = 0
) -> float:
    """Return after how many seconds of such looks the standby takes over; infinite: never."""
    for look in range(1000):
        if standby.should_take_over(ports, begin + look / 4, ahead=ahead):
            return look / 4
    return float("inf")


def test_where_every_node_refuses_the_connection_the_first_look_is_enough() -> None:
    assert takes_over_after(Standby(), CLOSED) == 0
    assert takes_over_after(Standby()) == 0, "it is alone"


def test_several_standbys_take_over_one_after_the_other() -> None:
    assert takes_over_after(Standby(), CLOSED, CLOSED, ahead=2) == 2 * TAKEOVER_STAGGER_S
    assert (
        takes_over_after(Standby(), CLOSED, SILENT, ahead=1)
        == UNREACHABLE_TIMEOUT_S + TAKEOVER_STAGGER_S
    )


def test_a_router_that_answers_or_is_slow_is_never_replaced() -> None:
    assert takes_over_after(Standby(), ANSWERS, CLOSED) == float("inf")
    busy = Standby()
    for second in range(300):
        port = ANSWERS if second % 10 == 0 else LISTENS
        assert not busy.should_take_over([port], second)


def test_a_router_that_hangs_is_replaced_in_the_end() -> None:
    assert takes_over_after(Standby(), LISTENS) == HUNG_TIMEOUT_S


def test_a_node_that_gives_no_reply_is_lost_after_seconds() -> None:
    fresh, standby = Standby(), Standby()
    assert takes_over_after(fresh, SILENT) == UNREACHABLE_TIMEOUT_S
    assert not standby.should_take_over([ANSWERS], 0)
    assert takes_over_after(standby, SILENT, begin=0.25) == UNREACHABLE_TIMEOUT_S - 0.25


def test_a_single_silent_look_after_slow_answers_proves_nothing() -> None:
    standby = Standby()
    assert takes_over_after(standby, LISTENS, begin=0) == HUNG_TIMEOUT_S
    standby = Standby()
    for look in range(80):
        assert not standby.should_take_over([LISTENS], look / 4)
    assert not standby.should_take_over([SILENT], 20)


def test_time_without_a_processor_proves_nothing() -> None:
    standby = Standby()
    assert not standby.should_take_over([ANSWERS], 0)
    assert not standby.should_take_over([SILENT], 100), "this router has slept, not the other"
    assert MAX_SILENCE_PER_PROBE_S < UNREACHABLE_TIMEOUT_S


def busy_looks(chance: random.Random) -> Iterator[tuple[float, ControlPort]]:
    """Five minutes in which both routers get little processor time.

    Looks and answers come late, and now and then packets are lost for a moment.
    """
    now = answered_at = lost_until = 0.0
    while now < 300:
        now += 0.25 + chance.choice([0.0, 0.3, chance.expovariate(1)])
        if now < lost_until:
            yield now, SILENT
        elif now > answered_at + chance.uniform(0, 20):
            answered_at = now
            yield now, ANSWERS
        else:
            yield now, LISTENS
            if chance.random() < 0.05:
                lost_until = now + chance.uniform(
                    0, UNREACHABLE_TIMEOUT_S - MAX_SILENCE_PER_PROBE_S
                )


@given(seed=st.integers(0, 2**32))
@settings(max_examples=case_count(1000))
def test_no_living_router_is_replaced_in_five_minutes_on_busy_machines(seed: int) -> None:
    standby = Standby()
    for now, port in busy_looks(random.Random(seed)):
        assert not standby.should_take_over([port, CLOSED], now)


@pytest.mark.parametrize(
    "told", [(1.0, 1.0), (0.0, STALE_CATALOGUE_MARGIN_S + 1), (float("inf"), 0.0)]
)
def test_exactly_one_of_two_serving_routers_leaves(told: tuple[float, float]) -> None:
    one, other = ActiveRouter("a", told[0]), ActiveRouter("b", told[1])
    assert should_step_down(one, [other]) is not should_step_down(other, [one])


def test_the_router_without_the_reconciler_leaves() -> None:
    assert should_step_down(
        ActiveRouter("a", STALE_CATALOGUE_MARGIN_S + 2), [ActiveRouter("b", 1.0)]
    )
    assert not should_step_down(ActiveRouter("a", 1.0), [])
