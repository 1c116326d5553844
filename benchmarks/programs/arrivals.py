"""An open-loop load generator: makes calls at random times, without waiting for earlier results.

    arrivals.py FUNCTION SHAPE RATE SECONDS

SHAPE is how the rate changes over time. `ramp` rises from zero to RATE calls per second and falls
back. `on-off` makes RATE calls per second for a quarter of SECONDS, none for the next quarter, and
repeats both. Arrivals are random (a Poisson process with this rate, thinned after Lewis and Shedler
1979), but the same in each run. Prints {"began": Unix time, "arrivals": seconds after this time,
"succeeded": calls with the correct result}.
"""

from __future__ import annotations

import json
import random
import sys
import threading
import time

import funker

SEED = 20161125
CALL_DEADLINE_S = 120.0


def rate(shape: str, fraction: float) -> float:
    """Return the fraction of the highest rate, at this fraction (0 to 1) of the time."""
    if shape == "ramp":
        return 1 - abs(2 * fraction - 1)
    return 1.0 if int(fraction * 4) % 2 == 0 else 0.0


def arrivals(shape: str, highest: float, seconds: float) -> list[float]:
    rng = random.Random(SEED)
    at = 0.0
    times = []
    while (at := at + rng.expovariate(highest)) < seconds:
        if rng.random() < rate(shape, at / seconds):
            times.append(at)
    return times


def main(function: str, shape: str, highest: float, seconds: float) -> None:
    call = funker.function(function, deadline=CALL_DEADLINE_S)
    times = arrivals(shape, highest, seconds)
    succeeded: list[int] = []

    def one(number: int) -> None:
        if call(x=number, y=number) == 2 * number:
            succeeded.append(number)

    began = time.time()
    threads = []
    for number, at in enumerate(times):
        time.sleep(max(0.0, began + at - time.time()))
        threads.append(threading.Thread(target=one, args=(number,)))
        threads[-1].start()
    for thread in threads:
        thread.join()
    print(json.dumps({"began": began, "arrivals": times, "succeeded": len(succeeded)}))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], float(sys.argv[3]), float(sys.argv[4]))
