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

RESPONDING, LISTENING, CLOSED, SILENT = ControlPort


def seconds_until_takeover(
    standby: Standby, *ports: ControlPort, begin: float = 0.0, ahead: int = 0
) -> float:
    """Probe four times a second with this result. Return when the standby takes over, if ever."""
    for probe in range(1000):
        if standby.should_take_over(ports, begin + probe / 4, ahead=ahead):
            return probe / 4
    return float("inf")


def test_a_standby_takes_over_at_the_first_probe_if_all_nodes_refuse_the_connection() -> None:
    assert seconds_until_takeover(Standby(), CLOSED) == 0
    assert seconds_until_takeover(Standby()) == 0, "it is alone"


def test_several_standbys_take_over_one_after_the_other() -> None:
    assert seconds_until_takeover(Standby(), CLOSED, CLOSED, ahead=2) == 2 * TAKEOVER_STAGGER_S
    assert (
        seconds_until_takeover(Standby(), CLOSED, SILENT, ahead=1)
        == UNREACHABLE_TIMEOUT_S + TAKEOVER_STAGGER_S
    )


def test_a_router_that_responds_or_is_slow_is_never_replaced() -> None:
    assert seconds_until_takeover(Standby(), RESPONDING, CLOSED) == float("inf")
    busy = Standby()
    for second in range(300):
        port = RESPONDING if second % 10 == 0 else LISTENING
        assert not busy.should_take_over([port], second)


def test_a_router_that_hangs_is_replaced_after_a_timeout() -> None:
    assert seconds_until_takeover(Standby(), LISTENING) == HUNG_TIMEOUT_S


def test_a_node_that_gives_no_reply_is_lost_after_seconds() -> None:
    fresh, standby = Standby(), Standby()
    assert seconds_until_takeover(fresh, SILENT) == UNREACHABLE_TIMEOUT_S
    assert not standby.should_take_over([RESPONDING], 0)
    assert seconds_until_takeover(standby, SILENT, begin=0.25) == UNREACHABLE_TIMEOUT_S - 0.25


def test_one_unanswered_probe_of_a_slow_router_causes_no_takeover() -> None:
    standby = Standby()
    assert seconds_until_takeover(standby, LISTENING, begin=0) == HUNG_TIMEOUT_S
    standby = Standby()
    for probe in range(80):
        assert not standby.should_take_over([LISTENING], probe / 4)
    assert not standby.should_take_over([SILENT], 20)


def test_time_in_which_the_standby_was_suspended_does_not_count_as_silence() -> None:
    standby = Standby()
    assert not standby.should_take_over([RESPONDING], 0)
    assert not standby.should_take_over([SILENT], 100), "the standby itself was suspended"
    assert MAX_SILENCE_PER_PROBE_S < UNREACHABLE_TIMEOUT_S


def probes_under_load(rng: random.Random) -> Iterator[tuple[float, ControlPort]]:
    """Yield five minutes of probes while both routers get little CPU time.

    Probes and responses come late, and now and then packets are lost for a moment.
    """
    now = responded_at = lost_until = 0.0
    while now < 300:
        now += 0.25 + rng.choice([0.0, 0.3, rng.expovariate(1)])
        if now < lost_until:
            yield now, SILENT
        elif now > responded_at + rng.uniform(0, 20):
            responded_at = now
            yield now, RESPONDING
        else:
            yield now, LISTENING
            if rng.random() < 0.05:
                lost_until = now + rng.uniform(0, UNREACHABLE_TIMEOUT_S - MAX_SILENCE_PER_PROBE_S)


@given(seed=st.integers(0, 2**32))
@settings(max_examples=case_count(1000))
def test_no_live_router_is_replaced_in_five_minutes_on_busy_machines(seed: int) -> None:
    standby = Standby()
    for now, port in probes_under_load(random.Random(seed)):
        assert not standby.should_take_over([port, CLOSED], now)


@pytest.mark.parametrize(
    "catalogue_ages", [(1.0, 1.0), (0.0, STALE_CATALOGUE_MARGIN_S + 1), (float("inf"), 0.0)]
)
def test_exactly_one_of_two_active_routers_steps_down(catalogue_ages: tuple[float, float]) -> None:
    one, other = ActiveRouter("a", catalogue_ages[0]), ActiveRouter("b", catalogue_ages[1])
    assert should_step_down(one, [other]) is not should_step_down(other, [one])


def test_the_router_with_a_stale_catalogue_steps_down() -> None:
    assert should_step_down(
        ActiveRouter("a", STALE_CATALOGUE_MARGIN_S + 2), [ActiveRouter("b", 1.0)]
    )
    assert not should_step_down(ActiveRouter("a", 1.0), [])
