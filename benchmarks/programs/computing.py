"""Prints the CPU time and the page faults of a process and its descendants, by generation.

    computing.py PID

The output is a list, with PID's own generation first: {"cpu", "faults": of running processes,
"ended": {"cpu", "faults"} of their children that have exited and been reaped}. `cpu` is in seconds,
in steps of 10 ms. `faults` are minor page faults: pages of memory that were looked up or copied.
"""

from __future__ import annotations

import collections
import contextlib
import json
import os
import sys
from pathlib import Path
from typing import Any

TICKS = os.sysconf("SC_CLK_TCK")


def processes() -> dict[int, list[int]]:
    """Return the fields of `stat`, from the parent's ID on, for all processes by ID."""
    stats = {}
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has just ended
            # The name is in parentheses, and may contain any character.
            fields = (entry / "stat").read_text().rpartition(")")[2].split()
            stats[int(entry.name)] = [int(field) for field in fields[1:]]
    return stats


def used(top: int) -> list[dict[str, Any]]:
    stats = processes()
    generations = []
    pids = [top]
    while pids:
        total: collections.Counter[str] = collections.Counter()
        ended: collections.Counter[str] = collections.Counter()
        for pid in pids:
            # proc_pid_stat(5): the 4th field is the parent's pid.
            faults, of_ended, _, _, user, system, ended_user, ended_system = stats[pid][6:14]
            total.update(cpu=user + system, faults=faults)
            ended.update(cpu=ended_user + ended_system, faults=of_ended)
        generations.append({**in_seconds(total), "ended": in_seconds(ended)})
        pids = [pid for pid, fields in stats.items() if fields[0] in pids]
    return generations


def in_seconds(total: dict[str, int]) -> dict[str, float]:
    return {"cpu": total["cpu"] / TICKS, "faults": total["faults"]}


if __name__ == "__main__":
    print(json.dumps(used(int(sys.argv[1]))))
