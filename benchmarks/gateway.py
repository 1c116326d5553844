"""Measures a call over HTTP, compared with the same call over ZeroMQ and a bare HTTP server.

latency     a warm function with `isolation: process`, one caller at a time
rate        many callers of the same function; then many callers of echo peers, which respond
            immediately, so that only the gateway and the router take time

The bare HTTP server is the gateway's own process with the same connections and settings, but it
responds to each request itself. Everything runs on this machine, including the callers.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from benchmarks.report import Report, at_most_times, main, percentile
from benchmarks.rig.local import LocalRig
from benchmarks.rig.processes import cpu_seconds, free_port
from benchmarks.rig.swarm import PROGRAMS
from benchmarks.router import Address, Process, peers

#: Turns of each caller, calls per turn, and seconds between calls.
TURNS, CALLS, GAP_S = 10, 41, 0.02
#: Callers at once, and rounds of each load. The median round counts.
CALLERS, ROUNDS = 32, 3
#: The function's slots, and the number of echo peers.
SLOTS, REPLICAS = 8, 64
#: Target: the latency over HTTP, as a ratio to that over ZeroMQ.
MAX_LATENCY_RATIO = 1.17

GATEWAY = "funker.gateway"
ALONE = "benchmarks.echo.gateway"


def measure(report: Report, *, seconds: float) -> None:
    with LocalRig() as rig:
        rig.function("add", replicas=1, isolation="process", preload=True, slots=SLOTS)
        with serving(GATEWAY, rig.environment) as gateway, serving(ALONE, rig.environment) as alone:
            latency(report, rig, gateway, alone)
            rate(report, rig, gateway, seconds)
    with_echo_peers(report, seconds)


def latency(report: Report, rig: LocalRig, gateway: Serving, alone: Serving) -> None:
    callers = {
        "ours": {"arguments": ["web", "add", gateway.address], "environment": {}},
        "zeromq": {"arguments": ["call", "add"], "environment": rig.environment},
        "alone": {"arguments": ["web", "add", alone.address], "environment": {}},
    }
    turns = rig.run("turns.py", json.dumps(callers), TURNS, CALLS, GAP_S)
    # Skip the first call of each turn, which follows a pause: see warm_call.
    times = {
        name: [ms for turn in caller_turns for ms in turn[1:]]
        for name, caller_turns in turns.items()
    }
    # Other work on the machine disturbs the fastest 10 % least.
    for percent, name in ((10, "10 %"), (50, "median"), (90, "90 %")):
        floor = percentile(times["zeromq"], percent)
        report.add(
            f"warm call with process over HTTP, {name}",
            percentile(times["ours"], percent),
            "ms",
            floor=floor,
            floor_is="the same call over ZeroMQ",
            target=at_most_times(MAX_LATENCY_RATIO, floor) if percent == 50 else None,
        )
    report.add(
        "request that the server handles by itself, median", percentile(times["alone"], 50), "ms"
    )


def rate(report: Report, rig: LocalRig, gateway: Serving, seconds: float) -> None:
    ours = []
    zeromq = []
    for _ in range(ROUNDS):
        ours.append(requests(gateway, seconds).rate)
        load = rig.run("load.py", "add", CALLERS, seconds, env=rig.environment)
        zeromq.append(len(load["results"]) / seconds)
    report.add(
        f"{CALLERS} callers of it over HTTP",
        percentile(ours, 50),
        "per second",
        floor=percentile(zeromq, 50),
        floor_is="as many over ZeroMQ, of one process",
    )


def with_echo_peers(report: Report, seconds: float) -> None:
    """Measure echo peers: requests per second, and the CPU time of each process per request."""
    # With a bare router, which has no reconciler, HTTP calls never reach the replicas.
    with LocalRig() as rig:
        rig.function("add", replicas=0)
        environment = rig.environment
        address = Address(environment["FUNKER_ROUTER"], environment["FUNKER_KEY_FILE"])
        with (
            peers(address, {"add": REPLICAS}, callers=1) as replicas,
            serving(GATEWAY, environment) as gateway,
            serving(ALONE, environment) as alone,
        ):
            replicas.request(queue=0, serve_s=3600)
            pids = {
                "gateway": gateway.process.pid,
                "router": rig.router_pid,
                "replicas": replicas.pid,
            }
            before = {name: cpu_seconds(pid) for name, pid in pids.items()}
            ours = [requests(gateway, seconds) for _ in range(ROUNDS)]
            cpu = {name: cpu_seconds(pid) - before[name] for name, pid in pids.items()}
            before_alone = cpu_seconds(alone.process.pid)
            floor = [requests(alone, seconds) for _ in range(ROUNDS)]
            cpu_alone = cpu_seconds(alone.process.pid) - before_alone
    report.add(
        f"{CALLERS} callers over HTTP of replicas that cost nothing",
        percentile([load.rate for load in ours], 50),
        "per second",
        floor=percentile([load.rate for load in floor], 50),
        floor_is="the server responds by itself",
    )
    results = sum(load.results for load in ours)
    cpu["callers"] = sum(load.cpu_seconds for load in ours)
    for name, spent in cpu.items():
        is_gateway = name == "gateway"
        report.add(
            f"CPU time of the {name} for each",
            spent / results * 1e6,
            "µs",
            floor=cpu_alone / sum(load.results for load in floor) * 1e6 if is_gateway else None,
            floor_is="the server's that responds by itself" if is_gateway else "",
        )
    report.add(
        "what two cores that do nothing else could serve, by these times",
        2 * results / sum(cpu.values()),
        "per second",
    )


class Load(NamedTuple):
    results: int
    seconds: float
    #: CPU time of the callers.
    cpu_seconds: float

    @property
    def rate(self) -> float:
        return self.results / self.seconds


def requests(
    server: Serving, seconds: float, *, callers: int = CALLERS, function: str = "add"
) -> Load:
    """Send requests from so many callers at once, for so many seconds."""
    program = str(PROGRAMS / "web.py")
    command = [sys.executable, program, server.address, function, str(callers), str(seconds)]
    done = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout
    return Load(**json.loads(done))


class Serving(NamedTuple):
    """A gateway's process, or its stand-in."""

    process: Process
    address: str


@contextlib.contextmanager
def serving(module: str, environment: Mapping[str, str]) -> Iterator[Serving]:
    address = f"127.0.0.1:{free_port()}"
    process = Process(module, ready_stream="stderr", env={**environment, "FUNKER_HTTP": address})
    try:
        yield Serving(process, address)
    finally:
        process.kill()


if __name__ == "__main__":
    main("gateway", measure, seconds=5.0)
