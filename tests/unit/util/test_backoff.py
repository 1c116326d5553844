"""The delays between restarts."""

from __future__ import annotations

from funker.util.backoff import RESET_AFTER_S, Backoff


def test_the_delay_doubles_up_to_a_limit_and_starts_over_after_a_quiet_time():
    backoff = Backoff()
    restarts = []
    for now in [*range(1000), *range(1000 + int(RESET_AFTER_S), 1635)]:
        if backoff.allows(now):
            backoff.record(now)
            restarts.append(now)
    assert restarts == [0, 10, 30, 70, 150, 310, 610, 910, 1600, 1610, 1630]
