"""Runs several callers in alternating turns, at the same call rate.

    turns.py CALLERS TURNS CALLS GAP

CALLERS is JSON for `caller.py`: {NAME: {"arguments": [...], "environment": {...}}}. In each of
TURNS turns, every caller makes CALLS calls, one every GAP seconds. An extra warm-up turn isn't
counted. Prints {NAME: [[milliseconds of each call] for each turn]}.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

#: With this process's Python, so that all callers import the same modules.
CALLER = [sys.executable, str(Path(__file__).with_name("caller.py"))]


class Caller:
    def __init__(self, arguments: list[str], environment: dict[str, str]) -> None:
        self._process = subprocess.Popen(
            [*CALLER, *arguments],
            env={**os.environ, **environment},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._stdin, self._stdout = self._process.stdin, self._process.stdout

    def calls(self, number: int, gap: float) -> list[float]:
        """Make so many calls, one every `gap` seconds, and return their milliseconds."""
        times = []
        for _ in range(number):
            began = time.monotonic()
            self._stdin.write("\n")
            self._stdin.flush()
            if not (result := self._stdout.readline()):
                sys.exit(f"a caller ended with status {self._process.wait()}")
            times.append(float(result))
            time.sleep(max(0.0, began + gap - time.monotonic()))
        return times

    def end(self) -> None:
        self._stdin.close()
        if status := self._process.wait():
            sys.exit(f"a caller ended with status {status}")


def main(callers: dict[str, Any], turns: int, calls: int, gap: float) -> None:
    processes = {name: Caller(**options) for name, options in callers.items()}
    times: dict[str, list[list[float]]] = {name: [] for name in processes}
    for turn in range(turns + 1):
        # Change the order each turn, because every caller burdens the next.
        first = turn % len(processes)
        for name in [*processes][first:] + [*processes][:first]:
            times[name].append(processes[name].calls(calls, gap))
    for caller in processes.values():
        caller.end()
    print(json.dumps({name: turn_times[1:] for name, turn_times in times.items()}))


if __name__ == "__main__":
    main(json.loads(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), float(sys.argv[4]))
