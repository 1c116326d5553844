"""Calls wait, run and end while the controller is down for 10 s."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

from tests.faults.harness import RECONCILER, ROUTER, Harness
from tests.faults.judge import judge
from tests.waiting import WAIT_TIMEOUT_S

#: Seconds without a controller.
DOWNTIME_S = 10.0
CALLS = 20
#: As many replicas as the machine starts in a reasonable time. The other calls wait.
REPLICAS = {"local": CALLS, "swarm": 8}


def start_calls(harness: Harness, function: str) -> int:
    """Start calls that end one after the other, from the start of the outage until after its end.

    Returns the number of replicas. Each replica has a call.
    """
    replicas = REPLICAS[harness.backend.name]
    harness.deploy(function, replicas=replicas)
    harness.wait_for_status(function, free=replicas)
    harness.clear_ledger()
    ends = [1 + (DOWNTIME_S + 2) * n / CALLS for n in range(CALLS)]
    harness.start_callers(harness.workload([(function, False)], at_once=ends))
    harness.wait_for_events("runs", replicas)
    return replicas


def check_results(harness: Harness) -> None:
    """Check that each call ran once and got the correct result."""
    harness.wait_for_callers(WAIT_TIMEOUT_S)
    verdict = judge(harness.ledger())
    assert not verdict.violations, str(verdict)
    assert verdict.outcomes == {"ok": CALLS}


def test_calls_that_end_during_a_controller_outage_run_once_and_return_their_results(
    local: Harness, function: str
) -> None:
    start_calls(local, function)

    local.keep_down(DOWNTIME_S, ROUTER, RECONCILER)

    check_results(local)


def test_calls_survive_a_controller_outage_in_the_middle_of_a_deploy(
    harness: Harness, function: str
) -> None:
    replicas = start_calls(harness, function)
    with ThreadPoolExecutor(1) as threads:
        deploy = threads.submit(harness.deploy, function, replicas=replicas, generation=1)
        # Now some replicas have the new version, and others the old version.
        threading.Event().wait(0.7)

        harness.keep_down(DOWNTIME_S, ROUTER, RECONCILER)

        deploy.result()
    check_results(harness)
    harness.wait_for_status(function, queued=0, busy=0, free=replicas)
