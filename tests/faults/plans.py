"""The plans of fault injection campaigns: functions, load and kinds of faults."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from funker.spec import CallPolicy, ScalePolicy, Triggers
from tests.faults.harness import Harness
from tests.faults.judge.verdict import Rules
from tests.faults.kinds import DATABASE, ENGINE, JOBS, JOBS_OUTAGE, PARTITION
from tests.faults.schedule import KILLS, Target

#: The stress test makes at least this many calls per second, on two cores with other work.
STRESS_RATE = 200.0
#: Callers have their outcomes after any fault within this many seconds. A silent replica is lost
#: after 10 s, and a router that was killed at the same time has to restart first.
OUTCOME_TIMEOUT_S = 15.0
#: The least number of jobs submitted per second, and the number of clients.
JOBS_RATE, CLIENTS = 20.0, 4
#: Callers wait during most of a short campaign's faults, and each fault sends some of their
#: requests through the router. Without a minimum, these would be the majority on a slow machine.
MIN_JOBS_PER_CALLER = 12
#: Seconds until a job's outcome is stored. The job service may be down for a minute, more than
#: once.
STORE_TIMEOUT_S = 150.0


@dataclass(frozen=True)
class Plan:
    """A campaign without its seed and its length."""

    #: Each function, with the fields of its spec beyond `Target.settings`.
    functions: Mapping[Target, dict[str, Any]]
    kinds: Sequence[str]
    #: Callers make at least this many calls per second.
    rate: float
    #: Fields for the workload of `load.Callers`, in addition to the harness's defaults.
    load: Mapping[str, Any] = field(default_factory=dict)
    rules: Rules = field(default_factory=Rules)
    #: Seconds of the longest calls.
    longest: float = 0.0


def all_faults(harness: Harness, seed: int) -> Plan:
    """All kinds of functions and all kinds of faults."""
    replicas = harness.replicas
    at_most_once = Target(f"once-{seed}", idempotent=False, replicas=replicas)
    idempotent = Target(f"again-{seed}", idempotent=True, replicas=replicas)
    auto = Target(f"auto-{seed}", idempotent=False, replicas=replicas, scaled=True)
    pool = Target(f"pool-{seed}", idempotent=False, replicas=2, isolation="process", slots=2)
    persistent = Target(f"stays-{seed}", idempotent=False, replicas=2, isolation="none", slots=2)
    functions: dict[Target, dict[str, Any]] = {
        at_most_once: {"replicas": replicas},
        idempotent: {"replicas": replicas, "calls": CallPolicy(idempotent=True, retries=5)},
        auto: {"scale": ScalePolicy(min=1, max=replicas)},
        pool: {"replicas": 2},
        persistent: {"replicas": 2},
    }
    return Plan(functions, kinds=harness.kinds, rate=harness.rate)


def stress(harness: Harness, seed: int) -> Plan:
    """As many calls as possible while processes are killed. No call may run twice."""
    target = Target(f"stress-{seed}", idempotent=False, replicas=2, isolation="process", slots=4)
    return Plan(
        {target: {"replicas": 2}},
        kinds=[kind for kind in harness.kinds if kind in (*KILLS, ENGINE, PARTITION)],
        rate=STRESS_RATE,
        # On a busy machine, the calls that one kill may cost would exceed 1 % of too few.
        load={"callers": 16, "takes": (0.0, 0.02), "pause": 0.0, "min_calls_per_caller": 60},
        rules=Rules(outcome_timeout_s=OUTCOME_TIMEOUT_S),
    )


def prefetching(harness: Harness, seed: int) -> Plan:
    """Short calls queue up for one slot, so the router prefetches, while processes are killed."""
    callers = 6
    target = Target(
        f"prefetch-{seed}", idempotent=False, replicas=1, isolation="none", callers=callers
    )
    return Plan(
        {target: {"replicas": 1}},
        kinds=[kind for kind in harness.kinds if kind in KILLS],
        rate=STRESS_RATE,
        load={"callers": callers, "takes": (0.001, 0.003), "pause": 0.0},
        rules=Rules(outcome_timeout_s=OUTCOME_TIMEOUT_S),
    )


def jobs_and_events(harness: Harness, seed: int, *, longest: float) -> Plan:
    """Jobs and events of several clients at once. Some jobs take `longest` seconds."""
    quick = Target(f"quick-{seed}", idempotent=False, replicas=2, isolation="process", slots=4)
    idempotent = Target(f"again-{seed}", idempotent=True, replicas=1, isolation="process", slots=4)
    slow = Target(f"slow-{seed}", idempotent=False, replicas=1, isolation="process", slots=8)
    specs: dict[Target, dict[str, Any]] = {
        each: {"replicas": each.replicas} for each in (quick, idempotent, slow)
    }
    specs[slow]["timeout"] = 2 * longest
    specs[quick]["triggers"] = Triggers(subscribe="orders.*")
    specs[idempotent] |= {
        "triggers": Triggers(subscribe="orders.created"),
        "calls": CallPolicy(idempotent=True, retries=5),
    }
    functions = [
        {"name": quick.name, "idempotent": False, "share": 60},
        {"name": quick.name, "idempotent": True, "share": 19.5, "retries": 5},
        {"name": slow.name, "idempotent": False, "share": 0.5, "takes": longest},
        {
            "name": "orders.created",
            "share": 20,
            "subscribers": {target.name: target.idempotent for target in (quick, idempotent)},
        },
    ]
    load = {"jobs": True, "clients": CLIENTS, "callers": 4, "functions": functions}
    return Plan(
        specs,
        kinds=(*KILLS, JOBS, JOBS_OUTAGE, ENGINE, *({DATABASE} & set(harness.kinds))),
        rate=JOBS_RATE,
        load={
            **load,
            "takes": (0.0, 0.02),
            "pause": 0.0,
            "min_calls_per_caller": MIN_JOBS_PER_CALLER,
        },
        rules=Rules(report_delay_s=STORE_TIMEOUT_S),
        longest=longest,
    )
