"""No call is lost when replicas are drained under full load or during long calls."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest

from tests.faults.checker import check
from tests.faults.ground import Ground
from tests.faults.swarm_ground import SwarmGround
from tests.waiting import WAIT_TIMEOUT_S

#: Seconds of the longest calls. For a thorough run by hand, set 30.
LONG = float(os.environ.get("FUNKER_FAULT_LONG_S", "6"))
REPLICAS = 4


@pytest.mark.release
def test_deploys_scalings_and_drains_cost_no_call(
    ground: Ground, function: str, say: Callable[[str], None]
) -> None:
    drains: list[Callable[[], object]] = [
        lambda: ground.deploy(function, replicas=REPLICAS, generation=1),
        lambda: ground.backend.scale(function, 1),
        lambda: ground.backend.scale(function, REPLICAS),
        lambda: ground.stop_a_replica(function),
    ]
    if isinstance(ground, SwarmGround):
        drains.append(lambda: ground.drain(3.0))
    ground.deploy(function, replicas=REPLICAS)
    ground.wipe()
    order = ground.order([(function, False)], takes=(0.01, LONG), pause=0.0, seconds=10_000)
    ground.call(order)
    ground.until_written("ended", 2)

    for drain in drains:
        before = len(ground.ledger().started)
        drain()
        ground.until_written("started", before + 2)

    ground.dismiss()
    ground.until_over(WAIT_TIMEOUT_S + LONG)
    verdict = check(ground.ledger(), [])
    say(str(verdict))
    assert not verdict.problems, str(verdict)
    assert verdict.outcomes["ok"] == verdict.calls
