"""Plans which faults happen when. The same seed gives the same faults."""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass, replace

#: Seconds of load before the first fault, and after the last one.
QUIET_S = 2.0
#: The least and the most seconds between two faults.
GAP_S = (1.0, 4.0)
#: Seconds for which the engine or the router is down.
DOWNTIME_S = (1.0, 6.0)
#: Seconds for which a node is cut off. After a short cut, the node's calls go on. In a long cut the
#: calls are lost, and the swarm declares the node dead and starts new replicas elsewhere.
SHORT_PARTITION_S, LONG_PARTITION_S = DOWNTIME_S, (12.0, 25.0)

#: Kill one process.
KILLS = ("front", "worker", "router", "reconciler")
#: Kill all processes of the gateway.
GATEWAY = "gateway"
#: Kill the router again and again, so that no router runs for a while.
OUTAGE = "outage"
#: Kill the jobs process: once, or again and again for `ABSENT_S` seconds. An absence takes at most
#: the share `ABSENT` of the campaign.
JOBS, JOBS_OUTAGE = "jobs", "absence"
JOBS_OUTAGE_S, MAX_OUTAGE_SHARE = (1.0, 60.0), 0.1
#: The jobs database crashes, and starts again after this many seconds.
DATABASE, DATABASE_S = "database", (1.0, 30.0)
#: Nothing can start replicas or the controller for a while: the swarm's engine is suspended, or the
#: local agent is dead.
ENGINE = "engine"
#: A node is cut off from all others, with its replicas and their calls.
PARTITION = "partition"
#: A function is deployed again, with a changed setting.
REDEPLOY = "redeploy"
#: A function's number of replicas changes.
SCALE = "scale"

KINDS = (*KILLS, OUTAGE, ENGINE, REDEPLOY, SCALE)
#: Faults that last for `amount` seconds. No other fault starts meanwhile.
LASTING = (OUTAGE, JOBS_OUTAGE, DATABASE, ENGINE, PARTITION)


@dataclass(frozen=True)
class Target:
    """A function under load."""

    name: str
    #: Whether calls are retried after a fault.
    idempotent: bool
    #: The most replicas of the function.
    replicas: int
    #: Calls that a replica runs at once.
    slots: int = 1
    #: Whether the autoscaler sets the number of replicas.
    scaled: bool = False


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

    Each kind occurs once before any kind repeats. The faults cost at most `harm` calls. Calls are
    lost when a fault kills a front or worker of a function without idempotent calls, and in long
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
    slots = {target.name: target.slots for target in targets if not target.idempotent}
    if fault.kind == PARTITION:
        return sum(slots.values()) if fault.amount > SHORT_PARTITION_S[1] else 0
    return slots.get(fault.target, 0) if fault.kind in ("front", "worker") else 0


def _fault(
    rng: random.Random, now: float, kind: str, targets: Sequence[Target], *, loss_budget: int
) -> PlannedFault | None:
    """Return None if the fault would cost too many calls on every function."""
    target = rng.choice(targets)
    pick = round(rng.random(), 3)
    downtime_s = round(rng.uniform(*DOWNTIME_S), 1)
    now = round(now, 2)
    match kind:
        case "front" | "worker":
            candidates = [
                PlannedFault(now, kind, each.name, pick=pick) for each in (target, *targets)
            ]
            affordable = [
                each for each in candidates if calls_at_risk(each, targets) <= loss_budget
            ]
            return affordable[0] if affordable else None
        case "redeploy":
            return PlannedFault(now, kind, target.name)
        case "scale":
            fixed = rng.choice([each for each in targets if not each.scaled])
            return PlannedFault(now, kind, fixed.name, amount=rng.randint(1, fixed.replicas))
        case "outage" | "engine":
            return PlannedFault(now, kind, amount=downtime_s)
        case "absence":
            return PlannedFault(now, kind, amount=round(rng.uniform(*JOBS_OUTAGE_S), 1))
        case "database":
            return PlannedFault(now, kind, amount=round(rng.uniform(*DATABASE_S), 1))
        case "partition":
            long = PlannedFault(
                now, kind, amount=round(rng.uniform(*LONG_PARTITION_S), 1), pick=pick
            )
            is_long = rng.random() < 0.5 and calls_at_risk(long, targets) <= loss_budget
            return long if is_long else replace(long, amount=downtime_s)
    return PlannedFault(now, kind)
