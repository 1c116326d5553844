"""How long a replica waits for a silent router, and when callers may still resend calls."""

from __future__ import annotations

import pytest

from funker.protocol.heartbeat import RouterHeartbeat
from funker.protocol.messages import Pong


@pytest.fixture
def router():
    router = RouterHeartbeat()
    router.connected(100)
    router.record_pong(Pong(number=0, epoch="one"), 100)
    return router


@pytest.mark.parametrize(
    ("is_aligned", "now", "next_at"),
    [(True, 100, 100.5), (True, 100.125, 100.5), (True, 100.5, 101), (False, 100.125, 100.625)],
)
def test_aligned_pings_coincide_and_are_never_rarer(is_aligned, now, next_at):
    router = RouterHeartbeat(is_aligned=is_aligned)
    router.connected(now)
    router.ping(now)
    assert router.due() == next_at


def test_the_silence_timeout_doubles_up_to_a_limit_and_decays_with_each_pong(router):
    def timeout_s():
        router.connected(100)
        router.ping(200)
        return router.due() - 100

    timeouts_s = []
    for _ in range(4):
        router.timed_out()
        timeouts_s.append(timeout_s())
    router.record_pong(Pong(number=0, epoch="one"), 100)
    assert [*timeouts_s, timeout_s()] == pytest.approx([4, 8, 16, 16, 15.68])


@pytest.mark.parametrize(("epoch", "is_new"), [("one", False), ("two", True)])
def test_only_another_router_needs_to_learn_of_the_replica_and_may_get_resent_calls(
    router, epoch, is_new
):
    router.connected(101)
    assert router.in_resend_window, "the next PONG shows which router this is"
    assert router.record_pong(Pong(number=0, epoch=epoch), 101) == is_new
    assert (router.in_resend_window, router.depends_on_replica(101)) == (is_new, is_new)
