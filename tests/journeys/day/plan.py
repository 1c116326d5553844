"""Decides how long a soak test runs, and what it has to cover. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from tests.faults import kinds
from tests.faults.harness import AGENT, GATEWAY, JOBS, RECONCILER, ROUTER
from tests.faults.judge import coverage, excuses, leaks, listings, notifications
from tests.faults.judge.verdict import Rules

RELEASE_SEED = 1
#: Until the first fault, each process has to live long enough to show a leak. The margin is for
#: samples that a busy machine delays.
MIN_CALM_S = leaks.MIN_LIFETIME_S + 90.0
#: In a short run, `funker ls` has to show the outage before a fault resets the router's metrics.
#: The margin is for the outage's deploy, and for the next listing.
SHORT_CALM_S = listings.REPORT_DELAY_S + 40.0
#: The checks that wait for the controller's own timers of five minutes. A short run needs no data
#: for them, nor for leaks.
SLOW_CHECKS = {"the notification of an outage", "the resolution of an outage"}
#: By backend, one round of faults.
FAULTS = {
    "local": (kinds.ROUTER, kinds.JOBS, kinds.RECONCILER, kinds.GATEWAY, kinds.AGENT),
    "swarm": (kinds.GATEWAY_COUNT, kinds.DRAIN, kinds.NODE_LOSS, kinds.NODE_LOSS),
}
#: By backend, the seconds from one fault to the next: the longest recovery, and some operations.
FAULT_INTERVAL_S = {
    "local": excuses.RECOVERY_S[kinds.AGENT] + 5.0,
    "swarm": excuses.RECOVERY_S[kinds.NODE_LOSS] + 10.0,
}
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
    #: Whether the run has to give each of its checks data, and inject each fault.
    is_complete: bool
    #: Whether the run's checks exclude leaks and `SLOW_CHECKS`.
    is_short: bool = False

    @property
    def max_seconds(self) -> float:
        """A complete run goes on until this time, for as long as data is missing."""
        if not self.is_complete:
            return self.seconds
        if self.is_short:
            return self.seconds + OVERTIME_S
        return max(self.seconds, RESOLUTION_DUE_S) + OVERTIME_S

    def rules(self, began: float) -> Rules:
        """Return the judge's rules for a run that began at this Unix time."""
        excluded = SLOW_CHECKS if self.is_short else set()
        return Rules(
            min_success_share=0.0,  # a short run of a single user may have only a few operations
            calm_until=began + self.calm_s,
            required_checks=[name for name in coverage.CHECKS if name not in excluded],
            required_processes=() if self.is_short else PROCESSES[self.backend],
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
    is_short: bool = False,
) -> Plan:
    """Return a plan. By default, it is the shortest complete one, with all users."""
    min_calm_s = SHORT_CALM_S if is_short else MIN_CALM_S
    round_s = len(FAULTS[backend]) * FAULT_INTERVAL_S[backend]
    if seconds is None:
        seconds = (min_calm_s if calm_s is None else calm_s) + round_s
    if calm_s is None:
        calm_s = seconds / 4
        if seconds >= min_calm_s + round_s:
            calm_s = min(max(min_calm_s, calm_s), seconds - round_s)
    has_time = min_calm_s <= calm_s <= seconds - round_s
    is_complete = has_time and not users and (backend == "local" or nodes >= MIN_NODES)
    return Plan(
        backend=backend,
        seed=seed,
        load=load,
        seconds=seconds,
        calm_s=calm_s,
        is_complete=is_complete,
        is_short=is_short,
    )
