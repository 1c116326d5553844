"""Decides how long a soak test runs, and what it has to cover. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from tests.faults import kinds
from tests.faults.harness import AGENT, GATEWAY, JOBS, RECONCILER, ROUTER
from tests.faults.judge import coverage, leaks, notifications
from tests.faults.judge.verdict import Rules

RELEASE_SEED = 1
#: Until the first fault, each process has to live long enough to show a leak. The margin is for
#: samples that a busy machine delays.
MIN_CALM_S = leaks.MIN_LIFETIME_S + 90.0
#: By backend, one round of faults, and the seconds from one fault to the next.
FAULTS = {
    "local": (kinds.ROUTER, kinds.JOBS, kinds.RECONCILER, kinds.GATEWAY, kinds.AGENT),
    "swarm": (kinds.GATEWAY_COUNT, kinds.DRAIN, kinds.NODE_LOSS, kinds.NODE_LOSS),
}
FAULT_INTERVAL_S = {"local": 50.0, "swarm": 150.0}
#: A swarm needs this many nodes to survive the loss of one.
MIN_NODES = 3
#: By backend, the processes that are checked for leaks.
PROCESSES = {
    "local": (ROUTER, RECONCILER, JOBS, GATEWAY, AGENT),
    "swarm": (ROUTER, RECONCILER, JOBS, GATEWAY, *leaks.ENGINES),
}
#: An outage begins with the run, and lasts until its message. Its resolution is due by this time.
RESOLUTION_DUE_S = notifications.MESSAGE_TIMEOUT_S + notifications.RESOLUTION_TIMEOUT_S
#: For deploys and faults that a busy machine delays.
OVERTIME_S = 240.0


@dataclass(frozen=True, kw_only=True)
class Plan:
    backend: str
    #: Decides the order of the users' first steps, and of the processes or nodes that fail.
    seed: int
    #: Multiplies the users' steps.
    load: float
    seconds: float
    #: Seconds until the first process or node fails.
    calm_s: float
    #: Whether the run has to give each check data, and inject each fault.
    is_complete: bool

    @property
    def max_seconds(self) -> float:
        """A complete run goes on until this time, for as long as data is missing."""
        if not self.is_complete:
            return self.seconds
        return max(self.seconds, RESOLUTION_DUE_S) + OVERTIME_S

    def rules(self, began: float) -> Rules:
        """Return the judge's rules for a run that began at this Unix time."""
        return Rules(
            min_success_share=0.0,  # a short run of a single user may have only a few operations
            calm_until=began + self.calm_s,
            required_checks=[*coverage.CHECKS],
            required_processes=PROCESSES[self.backend],
            required_faults=FAULTS[self.backend],
            may_lack_data=not self.is_complete,
        )


def make_plan(
    backend: str,
    *,
    seed: int,
    load: float = 1.0,
    nodes: int = MIN_NODES,
    seconds: float | None = None,
    calm_s: float | None = None,
    users: Sequence[str] = (),
) -> Plan:
    """Return a plan. By default, it is the shortest complete one, with all users."""
    round_s = len(FAULTS[backend]) * FAULT_INTERVAL_S[backend]
    if seconds is None:
        seconds = (MIN_CALM_S if calm_s is None else calm_s) + round_s
    if calm_s is None:
        calm_s = max(MIN_CALM_S, seconds / 4) if seconds >= MIN_CALM_S + round_s else seconds / 4
    has_time = MIN_CALM_S <= calm_s <= seconds - round_s
    is_complete = has_time and not users and (backend == "local" or nodes >= MIN_NODES)
    return Plan(
        backend=backend,
        seed=seed,
        load=load,
        seconds=seconds,
        calm_s=calm_s,
        is_complete=is_complete,
    )
