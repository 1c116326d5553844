"""Measures adopted services on a swarm of two nodes, behind Traefik. Needs root.

`--only` selects one group. The docstring of each group's module describes what it measures.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial

from benchmarks.adopted import idle, stops, wake_up
from benchmarks.adopted.rig import ProxiedSwarm, proxied_swarm, two_node_lab
from benchmarks.report import Report, main
from benchmarks.rig import publishing

GROUPS = ("wake-up", "idle", "cpu", "stops")


def measure(report: Report, *, only: str, turns: int, window: float) -> None:
    print(publishing.machine(), flush=True)
    groups: dict[str, Callable[[Report, ProxiedSwarm], None]] = {
        "wake-up": partial(wake_up.measure, turns=turns),
        "idle": partial(idle.measure, window_s=window),
        "cpu": partial(idle.measure_cpu_scaling, window_s=window),
        "stops": stops.measure,
    }
    with two_node_lab() as cluster, proxied_swarm(cluster) as swarm:
        for name in GROUPS if only == "all" else [only]:
            groups[name](report, swarm)
            report.add(f"{name}: load average", os.getloadavg()[0], "in the last minute")
            swarm.remove_services()


if __name__ == "__main__":
    main("adopted", measure, only=("all", *GROUPS), turns=5, window=idle.WINDOW_S)
