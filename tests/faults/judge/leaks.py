"""Finds leaks in the measured resource usage of processes.

A leak is sustained growth within one process that the numbers of replicas and functions don't
explain. A restart frees leaked resources, so processes are never compared with their predecessors.
A standby router that takes over counts as a new process.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from statistics import quantiles
from typing import NamedTuple

from tests.faults.harness import AGENT, GATEWAY, RECONCILER, ROUTER
from tests.faults.judge.verdict import LEAK, Violation
from tests.faults.ledger import Ledger, Usage

#: By resource, how much more a process may hold in the last third of its life than in the first.
#: Memory and files are in MB. The job service keeps the history of calls for a week.
SLACK = {"rss": 3.0, "descriptors": 4.0, "threads": 2.0, "disk": 50.0}
ENGINES = ("dockerd", "containerd")
#: By process and resource, the exceptions from `SLACK`.
SLACK_OVERRIDES = {
    # An engine keeps some thousands of the swarm's changes, and has descriptors for each container.
    **{(engine, resource): 50.0 for engine in ENGINES for resource in SLACK},
    # Open connections are spread at random over the processes of a gateway.
    (GATEWAY, "descriptors"): 12.0,
}
#: For each replica, the router has a connection, and the agent has a socket and two pipes. An
#: engine has pipes, a log file and sockets for each of its own containers.
PER_REPLICA = {
    (ROUTER, "descriptors"): 1,
    (AGENT, "descriptors"): 3,
    ("dockerd", "descriptors"): 10,
    ("containerd", "descriptors"): 4,
}
#: The agent keeps each function's log file open.
PER_FUNCTION = {(AGENT, "descriptors"): 1}
#: Seconds at the beginning of a process that don't count. Memory grows until the caches of SQLite
#: and SQLAlchemy, and the statistics of the last six minutes, are full.
WARM_UP_S = {"rss": 360.0}
#: By process and resource, further warm-ups. The reconciler's thread pools start a thread, with a
#: connection to the engine, when they first need it, such as for the first canary or rollback.
WARM_UP_OVERRIDES_S = {(RECONCILER, "threads"): 360.0, (RECONCILER, "descriptors"): 360.0}
#: Samples that each third needs.
MIN_SAMPLES = 5
#: Seconds between two samples of a process.
SAMPLE_INTERVAL_S = 10.0
#: Seconds for which a process has to live until all its resources can be checked.
MIN_LIFETIME_S = (
    max(*WARM_UP_S.values(), *WARM_UP_OVERRIDES_S.values()) + 3 * MIN_SAMPLES * SAMPLE_INTERVAL_S
)


class Trend(NamedTuple):
    """A resource of one process in each third of its life, without the share of replicas."""

    module: str
    resource: str
    first: float
    middle: float
    last: float

    @property
    def is_leak(self) -> bool:
        """Whether the growth exceeds the slack and isn't a single step."""
        slack = SLACK_OVERRIDES.get((self.module, self.resource), SLACK[self.resource])
        smaller_step = min(self.middle - self.first, self.last - self.middle)
        return self.last - self.first > slack and smaller_step > slack / 4

    def __str__(self) -> str:
        amounts = f"{self.first:.0f} to {self.middle:.0f} to {self.last:.0f}"
        return f"{self.resource} of {self.module} grew from {amounts}"


def check(ledger: Ledger) -> Iterator[Violation]:
    for trend in trends(ledger.usage):
        if trend.is_leak:
            yield Violation(0.0, "resources", LEAK, str(trend))


def measured_modules(samples: Iterable[Usage]) -> set[str]:
    """Return the modules for which each resource has a trend."""
    resources: defaultdict[str, set[str]] = defaultdict(set)
    for trend in trends(samples):
        resources[trend.module].add(trend.resource)
    return {module for module in resources if resources[module] == SLACK.keys()}


def trends(samples: Iterable[Usage]) -> Iterator[Trend]:
    """Yield the trend of each resource of each process that has lived long enough."""
    lives: defaultdict[tuple[str, int, bool], list[Usage]] = defaultdict(list)
    for sample in samples:
        lives[sample.module, sample.pid, sample.is_standby].append(sample)
    for (module, _, is_standby), life in lives.items():
        for resource in SLACK:
            warm_up_s = WARM_UP_OVERRIDES_S.get((module, resource), WARM_UP_S.get(resource, 0.0))
            warm_at = life[0].at + warm_up_s
            # A standby router has no connections to replicas.
            share = 0 if is_standby else PER_REPLICA.get((module, resource), 0)
            per_function = PER_FUNCTION.get((module, resource), 0)
            held = [
                one.held[resource] - share * one.replicas - per_function * one.functions
                for one in life
                if one.at >= warm_at
            ]
            if (third := len(held) // 3) >= MIN_SAMPLES:
                parts = held[:third], held[third:-third], held[-third:]
                yield Trend(module, resource, *map(_baseline, parts))


def _baseline(amounts: list[float]) -> float:
    """Return the lower quartile. Open requests add to some samples, but a leak adds to all."""
    return quantiles(amounts, n=4, method="inclusive")[0]
