"""Consumes one replica after another, and records when each new replica becomes idle.

    watch.py FUNCTION SECONDS PAUSE

The function must have one replica. When a replica reports that it is idle, the program waits PAUSE
seconds and then calls the replica, which exits after the call. The first replica that is idle after
SECONDS is left running. Prints the Unix times at which replicas were first idle, as a JSON list.
"""

from __future__ import annotations

import json
import socket
import sys
import time

import zmq

import funker
from funker.protocol.messages import Ping, Pong, decode, encode

PORT = 5570
#: Seconds between DNS look-ups of the function. A replica gets its address some 50 ms before it is
#: idle. The engine answers the look-ups, so more of them would slow down the replica's start.
LOOKUP_INTERVAL_S = 0.015
#: Seconds between PINGs to a replica that isn't idle yet.
PING_INTERVAL_S = 0.003
#: Milliseconds for a PONG. A new replica may not listen yet, and the last replica may have ended.
PONG_TIMEOUT_MS = 150
#: Seconds for a replica to become idle.
IDLE_TIMEOUT_S = 30.0


def main(function: str, seconds: float, pause: float) -> None:
    context = zmq.Context()
    add = funker.function(function, deadline=IDLE_TIMEOUT_S)
    end = time.time() + seconds
    seen: list[float] = []
    last = ""
    while True:
        last = wait_until_idle(context, function, last)
        seen.append(time.time())
        if seen[-1] >= end:
            break
        time.sleep(pause)
        add(x=1, y=2)
    print(json.dumps(seen))


def wait_until_idle(context: zmq.Context[zmq.Socket[bytes]], function: str, last: str) -> str:
    """Wait until the function's replica is idle, and return its session.

    `last` is the session of the previous replica.
    """
    deadline = time.monotonic() + IDLE_TIMEOUT_S
    while time.monotonic() < deadline:
        if address := look_up(function):
            with context.socket(zmq.DEALER) as dealer:
                dealer.linger = 0
                dealer.reconnect_ivl = 2  # a replica has an address before it listens
                dealer.connect(f"tcp://{address}:{PORT}")
                while (pong := ping(dealer, function)) is not None:
                    if pong.state == "idle" and pong.session != last:
                        return pong.session
                    time.sleep(PING_INTERVAL_S)
        time.sleep(LOOKUP_INTERVAL_S)
    sys.exit(f"no replica of {function} is idle")


def ping(dealer: zmq.Socket[bytes], function: str) -> Pong | None:
    """Return the replica's PONG, or None without a reply."""
    dealer.send_multipart(encode(Ping(number=1, function=function)))
    if not dealer.poll(PONG_TIMEOUT_MS):
        return None
    pong = decode(dealer.recv_multipart())
    return pong if isinstance(pong, Pong) else None


def look_up(function: str) -> str:
    try:
        return socket.gethostbyname(function)
    except OSError:
        return ""


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]), float(sys.argv[3]))
