"""Which crashes the router counts, and when a crash loop begins and ends."""

from __future__ import annotations

import pytest

from funker.protocol.messages import Crashed
from funker.protocol.status import CrashLoop
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.state.crash_history import RESET_AFTER_S, RESTART_MARGIN_S
from funker.router.core.state.liveness import LOST_AFTER_S
from tests.unit.router.core.desk import ANN, ONE, THREE, TWO, Desk, bye, queued

HOW = "exited with status 1"


def crash(desk: Desk, replica: bytes = ONE, *, count: int = 1) -> None:
    """Report the crash of a process that was ready for 5 s."""
    desk.joins(replica)
    crashed = Crashed(function="add", replica="add.1", how=HOW, uptime_ms=5000, count=count)
    assert desk.hears(replica, crashed) == []


def looping() -> Desk:
    desk = Desk()
    for _ in range(3):
        assert desk.state().crash_loop is None
        desk.waits(6)
        crash(desk)
    return desk


def test_three_crashes_in_a_row_are_a_loop_until_the_next_is_overdue() -> None:
    desk = looping()
    desk.waits(2 * 6 + RESTART_MARGIN_S - 1)
    assert desk.state().crash_loop == CrashLoop(crashes=3, how=HOW, uptime_s=5.0)
    desk.waits(2)
    assert (desk.state().crash_loop, desk.state().crashes) == (None, 3)


def test_a_loop_is_back_with_the_first_crash_after_the_function_has_slept() -> None:
    desk = looping()
    desk.waits(120)
    crash(desk)
    assert desk.state().crash_loop is not None
    desk.waits(RESET_AFTER_S)
    crash(desk)
    assert desk.state().crash_loop is None


def test_one_report_may_confirm_a_whole_loop() -> None:
    desk = Desk()
    crash(desk, count=3)
    assert desk.state().crash_loop is not None


def test_replicas_that_crash_side_by_side_count_once() -> None:
    desk = Desk()
    for replica in (ONE, TWO, THREE):
        desk.waits(1)
        crash(desk, replica)
    assert (desk.state().crash_loop, desk.state().crashes) == (None, 3)


def test_a_deploy_ends_the_loop() -> None:
    desk = looping()
    desk.sees(Catalogue({"add": ()}, redeployed=("add",)))
    assert (desk.state().crash_loop, desk.state().crashes) == (None, 3)


def test_only_a_replica_reports_crashes() -> None:
    desk = Desk()
    desk.joins()
    desk.hears(TWO, Crashed(function="add", replica="add.one", how=HOW))
    assert desk.state().crashes == 0


@pytest.mark.parametrize(
    ("successor_node", "says_bye", "crashes"),
    [("node1", False, 1), ("node2", False, 0), ("node1", True, 0)],
    ids=["killed", "lost node", "orderly end"],
)
def test_a_lost_replica_has_crashed_if_its_node_is_still_up(
    successor_node: str, says_bye: bool, crashes: int
) -> None:
    desk = Desk()
    desk.joins(ONE, node="node1")
    if says_bye:
        desk.hears(ONE, bye(ONE))
    desk.waits(1)
    desk.joins(TWO, node=successor_node)
    desk.lives(LOST_AFTER_S, pings=[TWO])
    assert (desk.state().free, desk.state().crashes) == (1, crashes)


def test_a_replica_that_dies_with_a_call_has_not_crashed() -> None:
    desk = queued()
    desk.joins(ONE, node="node1")
    desk.waits(1)
    desk.joins(TWO, node="node1")
    desk.lives(LOST_AFTER_S, ANN, pings=[TWO])
    assert (desk.record.outcome, desk.state().crashes) == ("replica_lost", 0)
