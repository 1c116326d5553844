"""Sends POST requests for `slow_server.py` through a proxy.

    slow_posts.py steady PROXY FILE HOST...
    slow_posts.py once PROXY FILE SECONDS COUNT HOST...

`steady` sends a mix at a fixed rate until FILE is removed. `once` sends so many requests of this
duration, all at once. Both create FILE when they begin.

Prints {host: {outcome: count}}. An outcome is the name of an error, or a status with the start of
the body. That is the server's peer after a success, and otherwise shows which proxy has responded.
No request is repeated, and none waits for an earlier one.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import random
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

DURATIONS_S = (0.2, 1.0, 5.0)
#: Requests per second for each host.
RATE = 5
TIMEOUT_S = 60.0
MAX_BODY_BYTES = 100
#: Enough for all requests in flight, even if many of them hang.
MAX_THREADS = 4000


def steady(marker: Path, *hosts: str) -> Iterator[tuple[str, float]]:
    # In a fixed rotation, a round-robin proxy would send all long requests to the same replica.
    durations = random.Random(0)
    send_at = time.monotonic()
    while marker.exists():
        seconds = durations.choice(DURATIONS_S)
        for host in hosts:
            yield host, seconds
            send_at += 1 / (RATE * len(hosts))
            time.sleep(max(0, send_at - time.monotonic()))


def once(seconds: str, count: str, *hosts: str) -> Iterator[tuple[str, float]]:
    for host in hosts * int(count):
        yield host, float(seconds)


def post(proxy: str, host: str, seconds: float) -> str:
    with contextlib.closing(http.client.HTTPConnection(proxy, timeout=TIMEOUT_S)) as connection:
        try:
            connection.request("POST", "/", str(seconds), {"host": host})
            response = connection.getresponse()
            body = response.read()
        except (OSError, http.client.HTTPException) as error:
            return type(error).__name__
    return f"{response.status} {body[:MAX_BODY_BYTES].decode(errors='replace').strip()}"


def main(mode: str, proxy: str, file: str, *arguments: str) -> None:
    marker = Path(file)
    marker.touch()
    requests = steady(marker, *arguments) if mode == "steady" else once(*arguments)
    sent: dict[str, list[Future[str]]] = {}
    with ThreadPoolExecutor(MAX_THREADS) as pool:
        for host, seconds in requests:
            sent.setdefault(host, []).append(pool.submit(post, proxy, host, seconds))
    print(json.dumps({host: Counter(map(Future.result, sent[host])) for host in sent}))


if __name__ == "__main__":
    main(*sys.argv[1:])
