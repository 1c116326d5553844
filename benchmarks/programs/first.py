"""Calls a function once, after a call to a warm function has opened the connections.

    first.py WARM FUNCTION

Prints the latency in milliseconds, or null if the call didn't return the correct result.
"""

from __future__ import annotations

import json
import sys
import time

import funker

#: Deadline of the call. A node that starts nothing within this time never will.
CALL_DEADLINE_S = 60.0
#: Seconds for the machine to calm down after the warm call.
CALM_S = 1.0


def main(warm: str, function: str) -> None:
    funker.call(warm, x=1, y=2)
    time.sleep(CALM_S)
    began = time.perf_counter()
    try:
        result = funker.function(function, deadline=CALL_DEADLINE_S)(x=1, y=2)
    except funker.CallError as error:
        print(error, file=sys.stderr)
        result = None
    took = (time.perf_counter() - began) * 1000
    print(json.dumps(took if result == 3 else None))


if __name__ == "__main__":
    main(*sys.argv[1:])
