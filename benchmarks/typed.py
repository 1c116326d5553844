"""Measures the CPU time of a call with a small model, with and without `@funker.typed`.

Both functions have one replica with `--isolation none`, and are called in alternating turns. The
time includes the router's, which is the same for both.
"""

from __future__ import annotations

import contextlib
import json
import tempfile
from pathlib import Path

from benchmarks.programs.usage import tree
from benchmarks.report import Report, at_most_times, main, percentile
from benchmarks.rig.local import LocalRig
from funker.protocol.messages import JSON

#: Target: the CPU time of a typed call, as a ratio to an untyped one.
MAX_RATIO = 1.1
SOURCES = {
    "untyped": "def handle(order, note=''): return order['count']",
    "typed": """
import datetime, decimal, funker, pydantic

class Order(pydantic.BaseModel):
    sku: str
    count: int
    price: decimal.Decimal
    due: datetime.date

@funker.typed
def handle(order: Order, note: str = ""): return order.count
""",
}
ORDER = {"sku": "A-1", "count": 2, "price": "19.90", "due": "2030-01-02"}
BODY = json.dumps({"order": ORDER}).encode()


def measure(report: Report, *, calls: int, turns: int) -> None:
    with LocalRig() as rig, tempfile.TemporaryDirectory() as directory:
        for name, code in SOURCES.items():
            (source := Path(directory, f"{name}.py")).write_text(code)
            rig.function(name, replicas=1, source=source, isolation="none")
        pids = tree(rig.agent_pid)

        def cpu_us_per_call(name: str) -> float:
            before = _cpu_us(pids)
            for _ in range(calls):
                assert rig.call(name, BODY, JSON) == b"2"
            return (_cpu_us(pids) - before) / calls

        samples = [(cpu_us_per_call("untyped"), cpu_us_per_call("typed")) for _ in range(turns)]
    untyped, typed = (percentile(values, 50) for values in zip(*samples, strict=True))
    report.add(
        "CPU time of a typed call, median",
        typed,
        "µs",
        floor=untyped,
        floor_is="an untyped call",
        target=at_most_times(MAX_RATIO, untyped),
    )


def _cpu_us(pids: list[int]) -> float:
    """Return the CPU time of all threads of these processes."""
    nanoseconds = 0
    for pid in pids:
        for file in Path(f"/proc/{pid}/task").glob("*/schedstat"):
            with contextlib.suppress(OSError):  # the thread has just ended
                nanoseconds += int(file.read_text().split()[0])
    return nanoseconds / 1000


if __name__ == "__main__":
    main("typed", measure, calls=1000, turns=9)
