"""`map` with uneven calls beside a thread pool, and a workflow's cost by its number of waits."""

from __future__ import annotations

import json
from functools import partial

from benchmarks.rig.local import LocalRig
from benchmarks.rig.processes import cpu_seconds
from benchmarks.rivals.comparison import Comparison, Contender, Schedule, Turn
from funker.protocol.messages import JSON

MAX_MAP_RATIO = 1.1
MAX_WAITS_RATIO = 12.0
FEW_WAITS = 60

NAP = "import time\n\ndef handle(seconds=0):\n    time.sleep(seconds)\n"
#: Of 64 calls, every eighth takes 2 s. Eight run at a time.
HANDLER = """
import time
from concurrent.futures import ThreadPoolExecutor

import funker

def handle(way="", waits=0):
    for number in range(waits):
        funker.start_child(str(number), "nap").result()
    inputs = [0.05 if number % 8 else 2 for number in range(64)]
    started = time.monotonic()
    if way == "map":
        list(funker.function("nap").map(inputs, concurrency=8))
    elif way == "threads":
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(funker.function("nap"), inputs))
    return 1000 * (time.monotonic() - started)
"""

MAP = Contender("Funker, map", "results in order", "Holds a bounded number of results.")
THREADS = Contender("Thread pool", "around the same calls", "Holds all inputs and results.")
_IN_TURN = "A workflow that starts a child and waits for it, again and again."
MANY = Contender(f"Funker, {10 * FEW_WAITS} waits", "one after the other", _IN_TURN)
FEW = Contender(f"Funker, {FEW_WAITS} waits", "one after the other", _IN_TURN)


def compare(schedule: Schedule) -> list[Comparison]:
    with LocalRig() as rig:
        rig.deploy("nap", NAP, "--isolation=none", "--replicas=1", "--slots=16")
        rig.deploy("whole", HANDLER, "--isolation=none", "--replicas=1")
        maps = schedule.run(
            {MAP: partial(_map, rig, "map"), THREADS: partial(_map, rig, "threads")}
        )
        waits = schedule.run(
            {MANY: partial(_wait, rig, 10 * FEW_WAITS), FEW: partial(_wait, rig, FEW_WAITS)}
        )
    compared = partial(Comparison.of_turns, higher_is_better=False)
    return [
        compared("Uneven calls", "ms", maps, reference=THREADS, target_ratio=MAX_MAP_RATIO),
        compared("Workflow", "ms CPU", waits, reference=FEW, target_ratio=MAX_WAITS_RATIO),
    ]


def _map(rig: LocalRig, way: str, _seconds: int) -> Turn:
    return Turn(float(rig.call("whole", json.dumps({"way": way}).encode(), JSON)), 0.0)


def _wait(rig: LocalRig, waits: int, _seconds: int) -> Turn:
    before = cpu_seconds(rig.agent_pid)
    id = rig.request_jobs(do="submit", function="whole", value={"waits": waits})["id"]
    while (reply := rig.request_jobs(do="result", id=id, wait=10))["state"] != "done":
        if reply["state"] not in ("waiting", "running"):
            raise RuntimeError(f"the workflow has ended with {reply}")
    return Turn(1000 * (cpu_seconds(rig.agent_pid) - before), 0.0)
