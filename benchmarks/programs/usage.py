"""Measures the resources of a replica: the process PID and its descendants.

    usage.py PID

Prints {"pss", "rss": MB, "processes", "descriptors", "directories": of calls, in the directory for
temporary files}. If n processes share a page, PSS counts an nth of the page for each.
"""

from __future__ import annotations

import contextlib
import json
import re
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path

PROC = Path("/proc")


def tree(top: int) -> list[int]:
    parents = {}
    for entry in PROC.glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has just ended
            stat = (entry / "stat").read_text().rpartition(")")[2].split()
            parents[int(entry.name)] = int(stat[1])
    pids = [top]
    for pid in pids:
        pids += [child for child, parent in parents.items() if parent == pid]
    return pids


def usage(pids: Iterable[int]) -> dict[str, float]:
    sizes = dict.fromkeys(("pss", "rss"), 0.0)
    processes = descriptors = 0
    for pid in pids:
        with contextlib.suppress(OSError):
            text = (PROC / str(pid) / "smaps_rollup").read_text()
            for name in sizes:
                match = re.search(rf"^{name.title()}: +(\d+) kB", text, re.MULTILINE)
                sizes[name] += int(match[1]) / 1024 if match else 0
            descriptors += len(list((PROC / str(pid) / "fd").iterdir()))
            processes += 1
    directories = len(list(Path(tempfile.gettempdir()).glob("funker-call-*")))
    return {
        **sizes,
        "processes": processes,
        "descriptors": descriptors,
        "directories": directories,
    }


if __name__ == "__main__":
    print(json.dumps(usage(tree(int(sys.argv[1])))))
