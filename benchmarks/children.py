"""Measures whether the CPU time of a child job grows with the number of its siblings.

The time is summed over all processes of a controller on this machine, with `isolation: none`.
"""

from __future__ import annotations

import tempfile
from pathlib import Path

from benchmarks.report import Report, at_most_times, main, percentile
from benchmarks.rig.local import LocalRig
from benchmarks.rig.processes import cpu_seconds

HANDLER = """
import funker

def handle(children=0, start=""):
    if start == "batches":
        return len(funker.wait_all(funker.start_children("part", "part", [{}] * children)))
    if start == "singly":
        return len(funker.wait_all([funker.start_child(str(n), "part") for n in range(children)]))
"""
FEW = 500
#: Runs with few children. The first only warms up.
TURNS = 4
MAX_RATIO = 1.3


def measure(report: Report, *, children: int, start: str) -> None:
    with tempfile.TemporaryDirectory() as source, LocalRig() as rig:
        Path(source, "handler.py").write_text(HANDLER)
        for name in ("whole", "part"):
            rig.function(name, replicas=1, source=Path(source), isolation="none")

        def run(count: int) -> float:
            """Return the milliseconds of CPU time for each child."""
            before = cpu_seconds(rig.agent_pid)
            value = {"children": count, "start": start}
            id = rig.request_jobs(do="submit", function="whole", value=value)["id"]
            reply: dict[str, object] = {"state": "waiting"}
            while reply["state"] in ("waiting", "running"):
                reply = rig.request_jobs(do="result", id=id, wait=10)
            if reply.get("value") != count:
                raise RuntimeError(f"the parent has ended with {reply}")
            return 1000 * (cpu_seconds(rig.agent_pid) - before) / count

        floor = percentile([run(FEW) for _ in range(TURNS)][1:], 50)
        report.add(
            f"CPU time for each of {children} children",
            run(children),
            "ms",
            floor=floor,
            floor_is=f"each of {FEW}",
            target=at_most_times(MAX_RATIO, floor),
        )


if __name__ == "__main__":
    main("children", measure, children=10_000, start=("batches", "singly"))
