"""Counts the POST requests that fail while the swarm stops tasks, beside Traefik alone.

Each row has a service for each server and each side, which change at the same time under the same
load. That is either a steady mix of requests of 0.2, 1 and 5 s, or three long requests that begin
just before a `stop-first` update. Docker's grace period and Traefik's settings are the defaults.

The rows change one after the other. If they all did at once, the engines would starve the gateway
of CPU time on a small machine, and Traefik would fail over to the tasks.

Before them, a deploy of one replica replaces a service whose load needs four. The figure is the
time for which its count is below four. The floor is the time until its first new task is healthy.
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import NamedTuple

from benchmarks.adopted.rig import (
    ABRUPT_SERVER,
    ADOPTED,
    GRACEFUL_SERVER,
    TRAEFIK_REFRESH_S,
    ProxiedSwarm,
    Service,
)
from benchmarks.report import Report, at_most
from benchmarks.rig.events import until

SERVERS = {"graceful": GRACEFUL_SERVER, "abrupt": ABRUPT_SERVER}
#: Seconds of steady load before the changes, so that requests of every duration are in flight.
LEAD_S = 6.0
LONG_REQUESTS = 3
#: Seconds from the start of the long requests to the update.
LONG_LEAD_S = 1.0
NEEDED_REPLICAS = 4
#: Seconds by which the needed count may return later than the first healthy task.
MAX_RESTORE_DELAY_S = 5.0
_POLL_INTERVAL_S = 0.1

#: By service, how many requests had each outcome of `slow_posts.py`.
Outcomes = dict[str, Counter[str]]


@dataclass(frozen=True)
class Row:
    title: str
    #: The start of its services' names.
    prefix: str
    replicas: int
    #: The replicas after a scale-down. Without a value, the change is an update.
    scales_to: int | None = None
    #: Whether Funker scales the adopted service down, because its maximum is lowered.
    is_autoscaled: bool = False
    update_order: str = "stop-first"
    #: The duration of its long requests. Without a value, it gets the steady mix.
    request_s: int | None = None


ROWS = (
    Row("`docker service scale` from 3 to 1", "scale", 3, scales_to=1),
    Row("scale-down by Funker from 3 to 1", "drain", 3, scales_to=1, is_autoscaled=True),
    Row("update, `stop-first`, 1 replica", "stop-first", 1),
    Row("update, `start-first`, 3 replicas", "start-first", 3, update_order="start-first"),
    Row("requests of 12 s in flight at a stop", "long", 1, request_s=12),
    Row("requests of 30 s, with a grace period of 10 s", "longer", 1, request_s=30),
)


class Case(NamedTuple):
    row: Row
    server: str
    is_adopted: bool

    @property
    def service(self) -> Service:
        row = self.row
        side = "adopted" if self.is_adopted else "alone"
        return Service(
            f"{row.prefix}-{self.server}-{side}",
            self.labels(row.replicas),
            SERVERS[self.server],
            row.replicas,
            update_order=row.update_order,
        )

    @property
    def baseline(self) -> Case:
        """The same case behind Traefik alone, where only `docker service scale` can scale."""
        return Case(ROWS[0] if self.row.is_autoscaled else self.row, self.server, is_adopted=False)

    def labels(self, replicas: int) -> Mapping[str, str]:
        if self.row.is_autoscaled:
            return {**ADOPTED, "funker.scale.min": str(replicas), "funker.scale.max": str(replicas)}
        return ADOPTED if self.is_adopted else {}


def measure(report: Report, swarm: ProxiedSwarm) -> None:
    _deploy_under_load(report, swarm)
    swarm.remove_services()
    adopted = [Case(row, server, is_adopted=True) for row in ROWS for server in SERVERS]
    cases = [*dict.fromkeys(each for case in adopted for each in (case.baseline, case))]
    services = [case.service for case in cases]
    swarm.create(*services)
    swarm.wait_for_routes(*services)
    steady = [case for case in cases if case.row.request_s is None]
    outcomes = _change_under_steady_load(swarm, steady)
    for row in ROWS:
        if row.request_s is not None:
            outcomes |= _change_during_long_requests(swarm, row, cases)
    bypassed = 0
    for case in adopted:
        own = outcomes[case.service.name]
        alone = outcomes[case.baseline.service.name]
        must_lose_none = case.server == "graceful" and case.row.request_s is None
        report.add(
            f"{case.row.title}, {case.server} server: failed requests",
            _failures(own).total(),
            f"of {own.total()}",
            floor=_failures(alone).total(),
            floor_is="Traefik alone",
            target=at_most(0, "no request is lost") if must_lose_none else None,
        )
        causes = f"{dict(_failures(own))}; Traefik alone {dict(_failures(alone))}"
        print(f"    causes: {causes}", flush=True)
        bypassed += own[f"200 {swarm.traefik_address}"]
    target = at_most(0, "the figures are the gateway's")
    report.add("requests that bypassed the gateway", bypassed, "requests", target=target)


def _deploy_under_load(report: Report, swarm: ProxiedSwarm) -> None:
    labels = {**ADOPTED, "funker.slots": "1", "funker.scale.max": str(NEEDED_REPLICAS)}
    service = Service("deployed", labels, GRACEFUL_SERVER, health_interval_s=2)
    swarm.create(service)
    swarm.wait_for_routes(service)
    with _requests(swarm, [service], "steady"):
        swarm.wait_for_tasks(replace(service, replicas=NEEDED_REPLICAS))
        old_tasks = set(swarm.live_tasks(service))
        swarm.update(replace(service, command=(*GRACEFUL_SERVER, "--name=new")))
        began = time.monotonic()
        healthy_s = restored_s = 0.0

        def is_over() -> bool:
            nonlocal healthy_s, restored_s
            time.sleep(_POLL_INTERVAL_S)
            new = [state for id, state in swarm.live_tasks(service).items() if id not in old_tasks]
            if "running" in new:
                healthy_s = healthy_s or time.monotonic() - began
            if swarm.replicas(service) == NEEDED_REPLICAS:
                restored_s = restored_s or time.monotonic() - began
            return new.count("running") == NEEDED_REPLICAS

        until(is_over, "the new tasks")
        running_s = time.monotonic() - began
    report.add(
        f"deploy of 1 replica while {NEEDED_REPLICAS} are needed: time below that count",
        restored_s,
        "s",
        floor=healthy_s,
        floor_is="the first new task is healthy",
        target=at_most(healthy_s + MAX_RESTORE_DELAY_S, "the floor plus 5 s"),
    )
    report.add("that deploy: time until all new tasks are healthy", running_s, "s")


def _change_under_steady_load(swarm: ProxiedSwarm, cases: Sequence[Case]) -> Outcomes:
    with _requests(swarm, [case.service for case in cases], "steady") as outcomes:
        time.sleep(LEAD_S)
        for row in ROWS:
            _change_all(swarm, [case for case in cases if case.row == row])
        # Traefik alone sends to the old tasks until it reads the swarm again.
        time.sleep(TRAEFIK_REFRESH_S)
    return outcomes


def _change_during_long_requests(swarm: ProxiedSwarm, row: Row, cases: Sequence[Case]) -> Outcomes:
    own = [case for case in cases if case.row == row]
    with _requests(
        swarm, [case.service for case in own], "once", row.request_s, LONG_REQUESTS
    ) as outcomes:
        time.sleep(LONG_LEAD_S)
        _change_all(swarm, own)
    return outcomes


@contextlib.contextmanager
def _requests(
    swarm: ProxiedSwarm, services: Sequence[Service], mode: str, *arguments: object
) -> Iterator[Outcomes]:
    """Enter once `slow_posts.py` has begun. The outcomes are filled in at the end of the block."""
    marker = "/tmp/posting"
    hosts = [service.name for service in services]
    outcomes: Outcomes = {}
    with ThreadPoolExecutor(1) as pool:
        command = (mode, swarm.traefik_address, marker, *arguments, *hosts)
        client = pool.submit(swarm.run, "slow_posts.py", *command)
        try:
            swarm.execute(
                "timeout", "60", "sh", "-c", f"until [ -e {marker} ]; do sleep 0.05; done"
            )
            yield outcomes
        finally:
            swarm.execute("rm", "-f", marker)
    outcomes.update({host: Counter(counts) for host, counts in client.result().items()})


def _change_all(swarm: ProxiedSwarm, cases: Sequence[Case]) -> None:
    old_tasks = {case: set(swarm.live_tasks(case.service)) for case in cases}
    for case in cases:
        _change(swarm, case)
    for case in cases:
        _wait_for_change(swarm, case, old_tasks[case])


def _change(swarm: ProxiedSwarm, case: Case) -> None:
    replicas = case.row.scales_to
    if replicas is None:
        swarm.update(case.service, force=True)
    elif case.row.is_autoscaled:
        swarm.update(replace(case.service, labels=case.labels(replicas)))
    else:
        swarm.update(replace(case.service, replicas=replicas))


def _wait_for_change(swarm: ProxiedSwarm, case: Case, old_tasks: set[str]) -> None:
    service = case.service
    if case.row.scales_to is None:
        until(lambda: old_tasks.isdisjoint(swarm.live_tasks(service)), f"update of {service.name}")
    swarm.wait_for_tasks(replace(service, replicas=case.row.scales_to or service.replicas))


def _failures(outcomes: Counter[str]) -> Counter[str]:
    return Counter({key: count for key, count in outcomes.items() if not key.startswith("200 ")})
