"""Makes a call for each line on stdin, over a persistent connection.

    caller.py call FUNCTION
    caller.py web FUNCTION ADDRESS
    caller.py bare

Prints the latency of each call in milliseconds, one per line. `call` calls the function, `web`
calls it through the gateway at HOST:PORT, and `bare` makes a round trip through the forwarder.
`call` and `bare` connect to FUNKER_ROUTER.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable

import zmq
from web import Connection  # type: ignore[import-not-found]  # beside this file

import funker
from funker.protocol.key_files import client_keys, enable_curve

#: Milliseconds for a reply over the bare connection: longer than a process takes to restart.
REPLY_TIMEOUT_MS = 30_000
MESSAGE = [b"CALL", b"{}", b'{"x":1,"y":2}']


def calls(function: str) -> Callable[[], None]:
    def call() -> None:
        result = funker.call(function, x=1, y=2)
        if result != 3:
            raise ValueError(f"{function} returned {result!r}")

    return call


def requests(function: str, address: str) -> Callable[[], None]:
    connection = Connection(address, function)

    def request() -> None:
        connection.send_request()
        while not connection.receive_response():
            pass

    return request


def bare() -> Callable[[], None]:
    context = zmq.Context()
    dealer = context.socket(zmq.DEALER)
    dealer.rcvtimeo = REPLY_TIMEOUT_MS
    enable_curve(dealer, client_keys(os.environ))
    address = os.environ["FUNKER_ROUTER"]
    dealer.connect(address if "://" in address else f"tcp://{address}")

    def round_trip() -> None:
        dealer.send_multipart(MESSAGE)
        if dealer.recv_multipart() != MESSAGE:
            raise ValueError("another message came back")

    return round_trip


def main(kind: str, *arguments: str) -> None:
    kinds: dict[str, Callable[..., Callable[[], None]]]
    kinds = {"call": calls, "web": requests, "bare": bare}
    once = kinds[kind](*arguments)
    for _ in sys.stdin:
        began = time.perf_counter()
        once()
        print((time.perf_counter() - began) * 1000, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
