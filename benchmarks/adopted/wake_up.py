"""Measures a request through Traefik to a sleeping service, beside the swarm's own start of a task.

The floor is the same service without Funker's labels: the time from the API call of `docker service
scale` until the server responds at its task's address, to a container on the gateway's node.
"""

from __future__ import annotations

import time
from dataclasses import replace

from benchmarks.adopted.rig import PORT, SLEEPING, ProxiedSwarm, Service
from benchmarks.report import Report, at_most_times, number, percentile

#: Target for a wake-up, as a ratio to the floor.
MAX_RATIO = 1.5
#: The engine finishes its work for one task before the next measurement begins.
PAUSE_S = 0.5

CASES = {
    "gateway's node": Service("near", node="manager"),
    "other node": Service("far", node="worker"),
    "other node, with a volume": Service("far-data", node="worker", has_volume=True),
    "gateway's node, 30 s health check": Service("near-hc", node="manager", health_interval_s=30),
    "other node, 30 s health check": Service("far-hc", node="worker", health_interval_s=30),
}


def measure(report: Report, swarm: ProxiedSwarm, *, turns: int) -> None:
    plain = {case: replace(service, replicas=0) for case, service in CASES.items()}
    adopted = {
        case: replace(service, name=f"{service.name}-adopted", labels=SLEEPING)
        for case, service in plain.items()
    }
    swarm.create(*plain.values())
    swarm.create_asleep(*adopted.values())
    # The first start on each node fills the engine's caches.
    for case in ("gateway's node", "other node"):
        _turn(swarm, plain[case], adopted[case], is_plain_first=True)
    for case in CASES:
        pairs = [
            _turn(swarm, plain[case], adopted[case], is_plain_first=turn % 2 == 0)
            for turn in range(turns)
        ]
        starts, wake_ups = zip(*pairs, strict=True)
        floor = percentile(starts, 50)
        report.add(
            f"wake-up, {case}, median",
            percentile(wake_ups, 50),
            "ms",
            floor=floor,
            floor_is="`docker service scale` until the server responds",
            target=at_most_times(MAX_RATIO, floor),
        )
        report.add(
            f"wake-up, {case}, slowest",
            max(wake_ups),
            "ms",
            floor=max(starts),
            floor_is="slowest start",
        )
        listed = ", ".join(f"{number(wake_up)} ({number(start)})" for start, wake_up in pairs)
        print(f"    turns, with their floors: {listed}", flush=True)


def _turn(
    swarm: ProxiedSwarm, plain: Service, adopted: Service, *, is_plain_first: bool
) -> tuple[float, float]:
    """Return the milliseconds of a plain start and of a wake-up, once both tasks are gone again."""
    arguments = {
        plain.name: ("scale", plain.name, PORT),
        adopted.name: ("request", swarm.traefik_address, adopted.name),
    }
    durations = {}
    # The idle time and the swarm's 2 s of notice keep the first task up during the second start.
    for name in arguments if is_plain_first else reversed(arguments):
        time.sleep(PAUSE_S)
        durations[name] = swarm.run("wake_up.py", *arguments[name])
    swarm.update(plain)
    swarm.wait_for_tasks(plain, adopted)
    return durations[plain.name], durations[adopted.name]
