"""Times calls to a warm function, alternating with bare round trips to a fresh ZeroMQ process.

    direct_latency.py FUNCTION ECHO SAMPLES SETTLE

The replica and the process each handle one message and exit. Before each measurement, the program
waits until both are up again, and then SETTLE seconds for the machine's load to settle. Prints
{"call_ms": [...], "round_trip_ms": [...]}.
"""

from __future__ import annotations

import json
import socket
import sys
import time
from collections.abc import Callable

import zmq

import funker
from funker.client.transport.direct import Direct

PORT = 5570
#: Rounds that don't count, while this process imports modules and fills caches.
WARM = 3
#: Seconds for a replica or process to restart.
RESTART_TIMEOUT_S = 30.0


def main(function: str, echo: str, samples: int, settle: float) -> None:
    context = zmq.Context()
    direct = Direct()
    add = funker.function(function, deadline=RESTART_TIMEOUT_S)

    def wait_until_warm() -> None:
        until(lambda: direct.probe(function, timeout_s=1.0).state == "idle")
        until(lambda: listens(echo))
        time.sleep(settle)

    calls = []
    round_trips = []
    for _ in range(WARM + samples):
        wait_until_warm()
        began = time.perf_counter()
        round_trip(context, echo)
        round_trips.append((time.perf_counter() - began) * 1000)
        wait_until_warm()
        began = time.perf_counter()
        result = add(x=1, y=2)
        calls.append((time.perf_counter() - began) * 1000)
        assert result == 3
    print(json.dumps({"call_ms": calls[WARM:], "round_trip_ms": round_trips[WARM:]}))


def round_trip(context: zmq.Context[zmq.Socket[bytes]], host: str) -> None:
    """Connect, send a message and receive the reply: the least that any call costs."""
    dealer = context.socket(zmq.DEALER)
    dealer.connect(f"tcp://{host}:{PORT}")
    dealer.send_multipart([b"CALL", b"{}", b'{"x":1,"y":2}'])
    dealer.recv_multipart()
    dealer.close()


def listens(host: str) -> bool:
    try:
        socket.create_connection((host, PORT), 1.0).close()
    except OSError:
        return False
    return True


def until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + RESTART_TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            sys.exit("a peer doesn't come back")
        time.sleep(0.05)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]), float(sys.argv[4]))
