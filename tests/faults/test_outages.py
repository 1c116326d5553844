"""Calls wait, run and end while the controller is down for 10 s."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.faults.checker import check
from tests.faults.ground import RECONCILER, ROUTER, Ground
from tests.waiting import WAIT_TIMEOUT_S

#: Seconds without a controller.
AWAY = 10.0
CALLS = 20
#: As many replicas as the machine starts in a reasonable time. The other calls wait.
REPLICAS = {"local": CALLS, "swarm": 8}


def begin(ground: Ground, function: str) -> int:
    """Start calls that end one after the other, from the start of the outage until after its end.

    Returns the number of replicas. Each replica has a call.
    """
    replicas = REPLICAS[ground.backend.name]
    ground.deploy(function, replicas=replicas)
    ground.until(function, free=replicas)
    ground.wipe()
    ends = [1 + (AWAY + 2) * n / CALLS for n in range(CALLS)]
    ground.call(ground.order([(function, False)], at_once=ends))
    ground.until_written("started", replicas)
    return replicas


def check_answers(ground: Ground) -> None:
    """Check that each call ran once and got the correct answer."""
    ground.until_over(WAIT_TIMEOUT_S)
    verdict = check(ground.ledger(), [])
    assert not verdict.problems, str(verdict)
    assert verdict.outcomes == {"ok": CALLS}


@pytest.mark.release
def test_calls_that_end_while_the_controller_is_away_are_answered_and_ran_once(
    local: Ground, function: str
) -> None:
    begin(local, function)

    local.hold_down(AWAY, ROUTER, RECONCILER)

    check_answers(local)


@pytest.mark.release
def test_so_are_those_of_a_function_that_is_being_deployed(ground: Ground, function: str) -> None:
    replicas = begin(ground, function)
    with ThreadPoolExecutor(1) as threads:
        deploy = threads.submit(ground.deploy, function, replicas=replicas, generation=1)
        # Now some replicas have the new version, and others the old version.
        threading.Event().wait(0.7)

        ground.hold_down(AWAY, ROUTER, RECONCILER)

        deploy.result()
    check_answers(ground)
    ground.until(function, queued=0, busy=0, free=replicas)
