"""Measures the cost of streamed responses and request bodies over HTTP.

late      the age of a chunk when the client receives it, with one chunk every 20 ms
rate      small chunks per second from a handler that yields as fast as it can
file      download and upload of a large file, and the memory of the processes involved

The floor is the gateway's own process, generating the same chunks itself. Needs no engine.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from benchmarks.gateway import GATEWAY, Serving, serving
from benchmarks.report import Report, at_least_times, at_most, at_most_times, main, percentile
from benchmarks.rig.local import LocalRig
from benchmarks.rig.swarm import PROGRAMS

ALONE = "benchmarks.echo.streams"
ALONE_IS = "the gateway makes them by itself"
#: Turns, and chunks per turn: with pauses, and without.
TURNS, SELDOM, MANY = 5, 50, 50_000
#: Seconds between chunks with pauses.
PAUSE_S = 0.02
#: Targets, as ratios to the floor: the 99th percentile of a chunk's age, and chunks per second.
MAX_AGE_RATIO = 25
MIN_RATE_RATIO = 0.5
#: Target for each process.
MEMORY_MB = 64
MEGABYTE = 1_000_000


def measure(report: Report, *, megabytes: float) -> None:
    with LocalRig() as rig, tempfile.NamedTemporaryFile() as file:
        file.truncate(int(megabytes * MEGABYTE))
        functions = {"ticks": "chunks:ticks", "down": "chunks:file", "up": "chunks:size"}
        for name, handler in functions.items():
            rig.function(name, replicas=1, isolation="none", handler=handler, public=True)
        with serving(GATEWAY, rig.environment) as gateway, serving(ALONE, rig.environment) as alone:
            ticks(report, gateway, alone)
            for name in ("down", "up"):
                large(report, gateway, alone, name, file.name)
            pids = {"gateway": [gateway.process.pid], "router": [rig.router_pid]}
            pids["replica"] = [pid for name in ("down", "up") for pid in tree(rig.idle(name).pid)]
            for name, process_ids in pids.items():
                report.add(
                    f"memory of the {name} at most, after files of {megabytes:g} MB",
                    max(map(peak, process_ids)) / MEGABYTE,
                    "MB",
                    target=at_most(MEMORY_MB, "for files of any size"),
                )


def ticks(report: Report, gateway: Serving, alone: Serving) -> None:
    late: dict[str, list[float]] = {"ours": [], "alone": []}
    rates: dict[str, list[float]] = {"ours": [], "alone": []}
    for number in range(TURNS + 1):
        for name, server in {"ours": gateway, "alone": alone}.items():
            seldom = request("ticks", server, SELDOM, PAUSE_S)
            often = request("ticks", server, MANY, 0)
            if number:  # the first turn fills caches
                late[name] += seldom["late_ms"]
                rates[name].append(often["bytes"] / often["seconds"])
    for percent, name in ((50, "median"), (99, "99 %")):
        floor = percentile(late["alone"], percent)
        report.add(
            f"from a chunk's creation to its client, {name}",
            percentile(late["ours"], percent),
            "ms",
            floor=floor,
            floor_is=ALONE_IS,
            target=at_most_times(MAX_AGE_RATIO, floor) if percent == 99 else None,
        )
    floor = percentile(rates["alone"], 50)
    report.add(
        "small chunks of one handler",
        percentile(rates["ours"], 50),
        "per second",
        floor=floor,
        floor_is=ALONE_IS,
        target=at_least_times(MIN_RATE_RATIO, floor),
    )


def large(report: Report, gateway: Serving, alone: Serving, direction: str, file: str) -> None:
    ours, floor = (request(direction, server, file) for server in (gateway, alone))
    report.add(
        f"a file {direction}",
        ours["bytes"] / ours["seconds"] / MEGABYTE,
        "MB per second",
        floor=floor["bytes"] / floor["seconds"] / MEGABYTE,
        floor_is="the gateway sends or reads it by itself",
    )


def request(what: str, server: Serving, *arguments: object) -> dict[str, Any]:
    command = [
        sys.executable,
        str(PROGRAMS / "stream.py"),
        what,
        server.address,
        *map(str, arguments),
    ]
    done = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout
    summary: dict[str, Any] = json.loads(done)
    return summary


def tree(pid: int) -> list[int]:
    """Return the IDs of a process and all its descendants."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return [pid, *(descendant for child in children for descendant in tree(int(child)))]


def peak(pid: int) -> int:
    """Return the process's highest memory use so far, in bytes."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) * 1024


if __name__ == "__main__":
    main("streams", measure, megabytes=1000.0)
