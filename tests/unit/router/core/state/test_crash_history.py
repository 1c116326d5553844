"""Which crashes the router counts, and when a crash loop begins and ends."""

from __future__ import annotations

import pytest

from funker.protocol.messages import Crashed
from funker.protocol.status import CrashLoop
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.state.crash_history import RESET_AFTER_S, RESTART_MARGIN_S, CrashHistory
from funker.router.core.state.liveness import LOST_AFTER_S
from tests.unit.router.core.harness import (
    CALLER,
    REPLICA_1,
    REPLICA_2,
    REPLICA_3,
    RouterHarness,
    bye,
    with_queued_call,
)

EXIT_REASON = "exited with status 1"


def crash(router: RouterHarness, replica: bytes = REPLICA_1, *, count: int = 1) -> None:
    """Report the crash of a process that was ready for 5 s."""
    router.join_replica(replica)
    crashed = Crashed(function="add", replica="add.1", how=EXIT_REASON, uptime_ms=5000, count=count)
    assert router.receive(replica, crashed) == []


def with_crash_loop() -> RouterHarness:
    router = RouterHarness()
    for _ in range(3):
        assert router.status().crash_loop is None
        router.advance(6)
        crash(router)
    return router


def test_three_crashes_in_a_row_are_a_loop_until_the_next_is_overdue() -> None:
    router = with_crash_loop()
    router.advance(2 * 6 + RESTART_MARGIN_S - 1)
    assert router.status().crash_loop == CrashLoop(crashes=3, how=EXIT_REASON, uptime_s=5.0)
    router.advance(2)
    assert (router.status().crash_loop, router.status().crashes) == (None, 3)


def test_one_crash_after_a_pause_resumes_a_crash_loop_unless_the_history_has_expired() -> None:
    router = with_crash_loop()
    router.advance(120)
    crash(router)
    assert router.status().crash_loop is not None
    router.advance(RESET_AFTER_S)
    crash(router)
    assert router.status().crash_loop is None


def test_one_report_of_three_crashes_is_a_crash_loop() -> None:
    router = RouterHarness()
    crash(router, count=3)
    assert router.status().crash_loop is not None


def test_replicas_that_crash_at_the_same_time_count_once() -> None:
    router = RouterHarness()
    for replica in (REPLICA_1, REPLICA_2, REPLICA_3):
        router.advance(1)
        crash(router, replica)
    assert (router.status().crash_loop, router.status().crashes) == (None, 3)


def test_a_deploy_ends_the_loop() -> None:
    router = with_crash_loop()
    router.feed(Catalogue({"add": ()}, redeployed=("add",)))
    assert (router.status().crash_loop, router.status().crashes) == (None, 3)


def test_only_a_replica_reports_crashes() -> None:
    router = RouterHarness()
    router.join_replica()
    router.receive(REPLICA_2, Crashed(function="add", replica="add.one", how=EXIT_REASON))
    assert router.status().crashes == 0


@pytest.mark.parametrize(
    ("successor_node", "sends_bye", "crashes"),
    [("node1", False, 1), ("node2", False, 0), ("node1", True, 0)],
    ids=["killed", "lost node", "orderly end"],
)
def test_a_lost_replica_has_crashed_if_its_node_is_still_up(
    successor_node: str, sends_bye: bool, crashes: int
) -> None:
    router = RouterHarness()
    router.join_replica(REPLICA_1, node="node1")
    if sends_bye:
        router.receive(REPLICA_1, bye(REPLICA_1))
    router.advance(1)
    router.join_replica(REPLICA_2, node=successor_node)
    router.advance_with_pings(LOST_AFTER_S, replicas=[REPLICA_2])
    assert (router.status().free, router.status().crashes) == (1, crashes)


def test_a_replica_that_dies_with_a_call_has_not_crashed() -> None:
    router = with_queued_call()
    router.join_replica(REPLICA_1, node="node1")
    router.advance(1)
    router.join_replica(REPLICA_2, node="node1")
    router.advance_with_pings(LOST_AFTER_S, CALLER, replicas=[REPLICA_2])
    assert (router.last_record.outcome, router.status().crashes) == ("replica_lost", 0)


@pytest.mark.parametrize(
    ("at", "uptime_s", "is_counted"),
    [
        (10.25, 0.5, True),
        (10.2, 0.1, False),
        (11, 1.25, True),
        (11, 1.3, False),
        (609, 1, True),
        (610, 1, False),
    ],
)
def test_a_crash_continues_a_series_if_its_process_started_after_the_last_crash(
    at, uptime_s, is_counted
):
    history = CrashHistory()
    history.add(EXIT_REASON, at=10, uptime_s=1, count=2)
    history.add(EXIT_REASON, at=at, uptime_s=uptime_s)
    assert (history.loop(at) is not None) == is_counted


def test_a_series_after_a_deploy_is_timed_by_its_own_crashes():
    history = CrashHistory()
    history.add(EXIT_REASON, at=10, uptime_s=1)
    history.reset()
    history.add(EXIT_REASON, at=10, uptime_s=5.04, count=3)
    assert history.loop(50) == CrashLoop(crashes=3, how=EXIT_REASON, uptime_s=5.0)
    assert history.loop(50.1) is None
