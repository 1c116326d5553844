"""A closed-loop load generator: each of many callers calls again as soon as it has a result.

    load.py FUNCTION CALLERS SECONDS [CALLS]

PYTHONPATH decides whether the program imports our funker or the original. No call starts after
SECONDS, or after CALLS calls. Callers that are still waiting GRACE_S seconds later count as stuck.
Every call adds different numbers, so that the result of another call is detected as wrong. Prints
{"began", "ended": Unix times of the first call and of SECONDS later, "results": Unix times of
correct results, "failed": {reason: calls}, "stuck": callers, "cpu_seconds": CPU time excluding
startup}.
"""

from __future__ import annotations

import collections
import itertools
import json
import os
import sys
import threading
import time
from array import array

import funker

GRACE_S = 20.0
#: Seconds that a caller waits after a failure. Without the pause, calls that fail at once would
#: keep the machine from starting replicas.
FAILURE_PAUSE_S = 0.05


class Load:
    def __init__(self, function: str, seconds: float, calls: float) -> None:
        self._function = function
        self._calls = calls
        self._numbers = itertools.count(1)
        self.began = time.time()
        self.ended = self.began + seconds
        #: Eight bytes per result, so that hours of results don't look like a leak in the client.
        self.results = array("d")
        self.failed: collections.Counter[str] = collections.Counter()
        self._counting = threading.Lock()

    def run_caller(self) -> None:
        """Make one caller's calls."""
        while time.time() < self.ended and (number := next(self._numbers)) <= self._calls:
            try:
                result = funker.call(self._function, x=number, y=number)
            except Exception as error:  # noqa: BLE001 - any error is a failed call
                self._count(type(error).__name__)
                time.sleep(FAILURE_PAUSE_S)
            else:
                self._count("" if result == 2 * number else "wrong result")

    def _count(self, failure: str) -> None:
        with self._counting:
            if failure:
                self.failed[failure] += 1
            else:
                self.results.append(time.time())


def main(function: str, callers: int, seconds: float, calls: float = float("inf")) -> None:
    load = Load(function, seconds, calls)
    started = time.process_time()
    threads = [threading.Thread(target=load.run_caller, daemon=True) for _ in range(callers)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, load.ended + GRACE_S - time.time()))
    result = {
        "began": load.began,
        "ended": load.ended,
        "results": sorted(load.results),
        "failed": dict(load.failed),
        "stuck": sum(thread.is_alive() for thread in threads),
        "cpu_seconds": time.process_time() - started,
    }
    print(json.dumps(result), flush=True)
    os._exit(0)  # callers of the original may hang forever


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), *map(float, sys.argv[3:]))
