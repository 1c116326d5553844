"""When the actions of controllers start."""

import threading
import time
from types import SimpleNamespace

import pytest

from funker.backends.controllers import Action, Controllers, FleetSnapshot
from tests.conditions import failure
from tests.waiting import until


def controllers_of(*results):
    return Controllers([SimpleNamespace(reconcile=lambda _, each=each: [each]) for each in results])


def test_a_slow_action_blocks_neither_the_pass_nor_another_action():
    release, starts = threading.Event(), []
    slow = Action("slow", lambda: starts.append("slow") or release.wait(30))
    controllers = controllers_of(
        slow, Action("quick", lambda: starts.append("quick")), failure("node")
    )

    def run_pass():
        assert controllers.run(FleetSnapshot(time.monotonic())) == [failure("node")]
        return starts.count("quick") >= 3

    until(run_pass)
    release.set()
    controllers.close()
    assert starts.count("slow") == 1


def test_an_action_never_starts_with_a_snapshot_from_before_its_last_run_has_ended():
    starts = []
    controllers = controllers_of(Action("write", lambda: starts.append(1)))
    snapshot = FleetSnapshot(time.monotonic())
    for _ in range(50):
        controllers.run(snapshot)
        time.sleep(0.001)
    controllers.close()
    assert starts == [1]


@pytest.mark.parametrize(
    ("interval_s", "delay_s", "expected"),
    [(0, 0, [0, 2, 4, 6, 8, 10]), (5, 0, [0, 6, 10]), (5, 3, [4, 8]), (60, 0, [0])],
)
def test_an_action_keeps_its_mean_interval_between_passes(interval_s, delay_s, expected):
    starts = []
    start = time.monotonic() + 1000  # later than the end of any run

    def reconcile(snapshot):
        yield Action(
            "tick", lambda: starts.append(round(snapshot.now - start)), interval_s, delay_s
        )

    controllers = Controllers([SimpleNamespace(reconcile=reconcile)])
    for second in range(0, 12, 2):
        controllers.run(FleetSnapshot(start + second + second / 1000))
        until(lambda: controllers._schedules["tick"].ended_at < start)
    controllers.close()
    assert starts == expected


def test_a_bug_in_an_action_is_logged_and_the_action_runs_again(caplog):
    controllers = controllers_of(Action("divide", lambda: 1 / 0))
    until(lambda: controllers.run(FleetSnapshot(time.monotonic())) or len(caplog.records) > 1)
    controllers.close()
    assert "can't divide" in caplog.text
    assert "ZeroDivisionError" in caplog.text
