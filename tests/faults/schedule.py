"""Plans which faults happen when. The same seed gives the same faults."""

from __future__ import annotations

import math
import random
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from tests.faults.kinds import (
    DATABASE,
    ENGINE,
    JOBS_OUTAGE,
    PARTITION,
    RECONCILER,
    REDEPLOY,
    REPLICA,
    ROUTER,
    ROUTER_OUTAGE,
    SCALE,
    WORKER,
)
from tests.faults.sent_ahead import calls_sent_ahead

#: Seconds of load before the first fault, and after the last one.
QUIET_S = 2.0
#: The least and the most seconds between two faults.
GAP_S = (1.0, 4.0)
#: Seconds for which the engine or the router is down.
DOWNTIME_S = (1.0, 6.0)
#: Seconds for which a node is cut off. After a short cut, the node's calls go on. In a long cut the
#: calls are lost, and the swarm declares the node dead and starts new replicas elsewhere.
SHORT_PARTITION_S, LONG_PARTITION_S = DOWNTIME_S, (12.0, 25.0)
#: Seconds for which the job service or its database is down, and the greatest share of a campaign.
JOBS_OUTAGE_S, DATABASE_S, MAX_OUTAGE_SHARE = (1.0, 60.0), (1.0, 30.0), 0.1

KILLS = (REPLICA, WORKER, ROUTER, RECONCILER)
KINDS = (*KILLS, ROUTER_OUTAGE, ENGINE, REDEPLOY, SCALE)
#: Faults that last for `amount` seconds. No other fault starts meanwhile.
LASTING = (ROUTER_OUTAGE, JOBS_OUTAGE, DATABASE, ENGINE, PARTITION)


@dataclass(frozen=True)
class Target:
    """A function under load. It is deployed with the `settings` that the judge assumes."""

    name: str
    #: Whether calls are retried after a fault.
    idempotent: bool
    #: The most replicas of the function.
    replicas: int
    isolation: str = "container"
    #: Calls that a replica runs at once.
    slots: int = 1
    #: Whether the autoscaler sets the number of replicas.
    scaled: bool = False
    #: The number of gateway processes through which it is called.
    gateway_processes: int = 0
    #: The most calls that its callers have open.
    callers: float = math.inf

    @property
    def settings(self) -> dict[str, Any]:
        """The fields of the function's spec that decide how many calls a fault may cost."""
        slots = {} if self.isolation == "container" else {"slots": self.slots}
        return {"isolation": self.isolation, "preload": self.isolation == "process", **slots}

    @property
    def sent_ahead(self) -> int:
        """How many calls a replica may have beyond its slots."""
        limit = calls_sent_ahead(
            self.isolation, self.slots, gateway_processes=self.gateway_processes
        )
        return int(max(0, min(limit, self.callers - self.slots)))


@dataclass(frozen=True)
class PlannedFault:
    """One fault. `at`: seconds since the load began."""

    at: float
    kind: str
    #: The function, if the fault hits only one.
    target: str = ""
    #: Replicas for `scale`, or seconds for a fault in `LASTING`.
    amount: float = 0.0
    #: From 0 to 1: picks one of the possible processes or nodes.
    pick: float = 0.0


def schedule(
    seed: int,
    seconds: float,
    targets: Sequence[Target],
    *,
    kinds: Sequence[str] = KINDS,
    loss_budget: int,
) -> tuple[PlannedFault, ...]:
    """Plan the faults for this many seconds of load.

    Each kind occurs once before any kind repeats. The faults cost at most `loss_budget` calls.
    Calls are lost with a replica or worker of a function that isn't idempotent, and in long
    partitions.
    """
    rng = random.Random(seed)
    faults: list[PlannedFault] = []
    remaining_kinds: list[str] = []
    now = QUIET_S + rng.uniform(*GAP_S)
    while now < seconds - QUIET_S:
        if not remaining_kinds:
            remaining_kinds = [*kinds]
            rng.shuffle(remaining_kinds)
        fault = _fault(rng, now, remaining_kinds.pop(), targets, loss_budget=loss_budget)
        if fault is not None:
            if fault.kind in (JOBS_OUTAGE, DATABASE):
                fault = replace(fault, amount=min(fault.amount, MAX_OUTAGE_SHARE * seconds))
            loss_budget -= calls_at_risk(fault, targets)
            faults.append(fault)
            now += fault.amount if fault.kind in LASTING else 0.0
        now += rng.uniform(*GAP_S)
    return tuple(faults)


def calls_at_risk(fault: PlannedFault, targets: Sequence[Target]) -> int:
    """Return how many calls the fault may cost. Assumes one replica of each function per node."""
    at_most_once = [target for target in targets if not target.idempotent]
    if fault.kind == PARTITION and fault.amount > SHORT_PARTITION_S[1]:
        return sum(target.slots + target.sent_ahead for target in at_most_once)
    for target in at_most_once:
        if target.name == fault.target and fault.kind in (REPLICA, WORKER):
            return target.slots + (target.sent_ahead if fault.kind == REPLICA else 0)
    return 0


def _fault(
    rng: random.Random, now: float, kind: str, targets: Sequence[Target], *, loss_budget: int
) -> PlannedFault | None:
    """Return None if the fault would cost too many calls on every function."""
    target = rng.choice(targets)
    pick = round(rng.random(), 3)
    downtime_s = round(rng.uniform(*DOWNTIME_S), 1)
    now = round(now, 2)
    if kind in (REPLICA, WORKER):
        candidates = (PlannedFault(now, kind, each.name, pick=pick) for each in (target, *targets))
        affordable = (each for each in candidates if calls_at_risk(each, targets) <= loss_budget)
        return next(affordable, None)
    if kind == REDEPLOY:
        return PlannedFault(now, kind, target.name)
    if kind == SCALE:
        fixed = rng.choice([each for each in targets if not each.scaled])
        return PlannedFault(now, kind, fixed.name, amount=rng.randint(1, fixed.replicas))
    if kind in (ROUTER_OUTAGE, ENGINE):
        return PlannedFault(now, kind, amount=downtime_s)
    if kind in (JOBS_OUTAGE, DATABASE):
        limits = JOBS_OUTAGE_S if kind == JOBS_OUTAGE else DATABASE_S
        return PlannedFault(now, kind, amount=round(rng.uniform(*limits), 1))
    if kind == PARTITION:
        long = PlannedFault(now, kind, amount=round(rng.uniform(*LONG_PARTITION_S), 1), pick=pick)
        is_long = rng.random() < 0.5 and calls_at_risk(long, targets) <= loss_budget
        return long if is_long else replace(long, amount=downtime_s)
    return PlannedFault(now, kind)
