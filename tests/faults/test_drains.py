"""No call is lost when replicas are drained under full load or during long calls."""

from __future__ import annotations

import os
from collections.abc import Callable

from tests.faults.harness import Harness
from tests.faults.judge import judge
from tests.faults.swarm_harness import SwarmHarness
from tests.waiting import WAIT_TIMEOUT_S

#: Seconds of the longest calls. For a thorough run by hand, set 30.
LONG_S = float(os.environ.get("FUNKER_FAULT_LONG_S", "6"))
REPLICAS = 4


def test_no_call_fails_during_deploys_scaling_and_drains(
    harness: Harness, function: str, log: Callable[[str], None]
) -> None:
    drains: list[Callable[[], object]] = [
        lambda: harness.deploy(function, replicas=REPLICAS, generation=1),
        lambda: harness.backend.scale(function, 1),
        lambda: harness.backend.scale(function, REPLICAS),
        lambda: harness.stop_a_replica(function),
    ]
    if isinstance(harness, SwarmHarness):
        drains.append(lambda: harness.drain(3.0))
    harness.deploy(function, replicas=REPLICAS)
    harness.clear_ledger()
    workload = harness.workload(
        [(function, False)], takes=(0.01, LONG_S), pause=0.0, seconds=10_000
    )
    harness.start_callers(workload)
    harness.wait_for_events("outcomes", 2)

    for drain in drains:
        before = len(harness.ledger().runs)
        drain()
        harness.wait_for_events("runs", before + 2)

    harness.stop_callers()
    harness.wait_for_callers(WAIT_TIMEOUT_S + LONG_S)
    verdict = judge(harness.ledger())
    log(str(verdict))
    assert not verdict.violations, str(verdict)
    assert verdict.outcomes["ok"] == verdict.calls
