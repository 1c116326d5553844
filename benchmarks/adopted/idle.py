"""Measures the CPU time that adopted services cost without requests.

Four windows follow each other: no services, sleeping services, awake services without Funker's
labels, and the same tasks with the labels. The controller's figures cover all its containers, and
the engines' cover dockerd and containerd on both nodes.
"""

from __future__ import annotations

import time
from dataclasses import replace
from typing import NamedTuple

from benchmarks.adopted.rig import SLEEPING, ProxiedSwarm, Service
from benchmarks.report import Report, at_most, at_most_times
from benchmarks.rig.processes import cpu_seconds

SLEEPING_SERVICES = 50
AWAKE_SERVICES = 20
#: Targets: the controller's CPU time with these services, as a ratio to that without services.
MAX_SLEEPING_RATIO = 1.2
MAX_AWAKE_RATIO = 1.8
#: Target: the CPU time that scaling 100 containers by CPU adds to the controller's.
MAX_MEASURING_MS_PER_S = 5.0
#: A multiple of the intervals at which the controller and Traefik list all services.
WINDOW_S = 30.0
#: The time for the work that a change causes, as a fraction of a window.
SETTLE_RATIO = 1 / 3
AWAKE_LABELS = {**SLEEPING, "funker.scale.idle": "1h"}


class Usage(NamedTuple):
    """CPU milliseconds per second."""

    controller: float
    engines: float
    traefik: float


def measure(report: Report, swarm: ProxiedSwarm, *, window_s: float) -> None:
    empty = _usage(swarm, window_s)

    sleeping = [Service(f"asleep-{n}", SLEEPING, replicas=0) for n in range(SLEEPING_SERVICES)]
    swarm.create_asleep(*sleeping)
    usage = _usage(swarm, window_s)
    swarm.wait_for_tasks(*sleeping)
    name = f"{SLEEPING_SERVICES} sleeping services"
    _report_controller(report, name, usage, empty, MAX_SLEEPING_RATIO)
    _report_others(report, name, usage, empty, "no services")
    swarm.remove_services()

    plain = [Service(f"awake-{n}") for n in range(AWAKE_SERVICES)]
    swarm.create(*plain)
    unlabelled = _usage(swarm, window_s)
    awake = [replace(service, labels=AWAKE_LABELS) for service in plain]
    for service in awake:
        swarm.update(service)
    swarm.wait_for_routes(*awake)
    usage = _usage(swarm, window_s)
    swarm.wait_for_tasks(*awake)
    name = f"{AWAKE_SERVICES} awake and idle services"
    _report_controller(report, name, usage, empty, MAX_AWAKE_RATIO)
    _report_others(report, name, usage, unlabelled, "the same services without Funker's labels")


def measure_cpu_scaling(report: Report, swarm: ProxiedSwarm, *, window_s: float) -> None:
    """Compare 100 idle containers with and without a CPU target, which gets them measured."""
    plain = [
        Service(f"cpu-{n}", command=("sleep", "infinity"), replicas=20, has_router=False)
        for n in range(5)
    ]
    for service in plain:
        swarm.create(service)
    unlabelled = _usage(swarm, window_s)
    for service in plain:
        swarm.update(replace(service, labels={"funker.scale.cpu": "70%", "funker.scale.min": "20"}))
    usage = _usage(swarm, window_s)
    name = "100 measured containers"
    floor_is = "the same services without Funker's labels"
    report.add(
        f"{name}: CPU time of the controller",
        usage.controller,
        "ms/s",
        floor=unlabelled.controller,
        floor_is=floor_is,
        target=at_most(unlabelled.controller + MAX_MEASURING_MS_PER_S, "the floor + 5 ms/s"),
    )
    _report_others(report, name, usage, unlabelled, floor_is)


def _usage(swarm: ProxiedSwarm, window_s: float) -> Usage:
    time.sleep(window_s * SETTLE_RATIO)
    groups = (swarm.controller_pids(), swarm.engine_pids, [swarm.traefik.attrs["State"]["Pid"]])
    before = [cpu_seconds(*pids) for pids in groups]
    time.sleep(window_s)
    used = (cpu_seconds(*pids) - earlier for pids, earlier in zip(groups, before, strict=True))
    return Usage(*(seconds * 1000 / window_s for seconds in used))


def _report_controller(
    report: Report, name: str, usage: Usage, empty: Usage, max_ratio: float
) -> None:
    report.add(
        f"{name}: CPU time of the controller",
        usage.controller,
        "ms/s",
        floor=empty.controller,
        floor_is="no services",
        target=at_most_times(max_ratio, empty.controller),
    )


def _report_others(report: Report, name: str, usage: Usage, floor: Usage, floor_is: str) -> None:
    for owner, value, floor_value in (
        ("the Docker engines", usage.engines, floor.engines),
        ("Traefik", usage.traefik, floor.traefik),
    ):
        figure = f"{name}: CPU time of {owner}"
        report.add(figure, value, "ms/s", floor=floor_value, floor_is=floor_is)
