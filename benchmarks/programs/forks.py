"""Measures the minimum cost of a fresh process for each call.

    forks.py SECONDS [LOOPS]

For each call, the program forks. The child reads the call, runs the handler, writes the result and
exits. Then the parent reaps the child. There are no sockets, slots or cleanup. Each of LOOPS
processes makes calls sequentially. Prints {"calls": completed calls, "seconds": total time,
"cpu_seconds": CPU time, "faults": minor page faults}.
"""

from __future__ import annotations

import gc
import json
import os
import resource
import sys
import time

from handler import handle  # type: ignore[import-not-found]  # beside it in the image


def loop(seconds: float) -> int:
    """Make one call after the other for so many seconds, and return their number."""
    calls = 0
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        call, caller = os.pipe()
        reader, writer = os.pipe()
        if (pid := os.fork()) == 0:
            result = handle(**json.loads(os.read(call, 65536)))
            os.write(writer, json.dumps(result).encode())
            os._exit(0)
        os.write(caller, json.dumps({"x": calls, "y": calls}).encode())
        result = json.loads(os.read(reader, 65536))
        for fd in (call, caller, reader, writer):
            os.close(fd)
        os.waitpid(pid, 0)
        if result != 2 * calls:
            raise ValueError(result)
        calls += 1
    return calls


def main(seconds: float, loops: float = 1) -> None:
    gc.freeze()
    began = time.monotonic()
    reader, writer = os.pipe()
    for _ in range(int(loops)):
        if os.fork() == 0:
            os.write(writer, f"{loop(seconds)}\n".encode())
            os._exit(0)
    os.close(writer)
    with open(reader) as counts:
        calls = sum(map(int, counts))
    lasted = time.monotonic() - began
    for _ in range(int(loops)):
        os.wait()
    used = resource.getrusage(resource.RUSAGE_CHILDREN)  # includes the processes of the calls
    result = {
        "calls": calls,
        "seconds": lasted,
        "cpu_seconds": used.ru_utime + used.ru_stime,
        "faults": used.ru_minflt,
    }
    print(json.dumps(result))


if __name__ == "__main__":
    main(*map(float, sys.argv[1:]))
