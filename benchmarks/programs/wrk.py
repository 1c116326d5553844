"""Measures a server's maximum request rate with wrk: wrk.py URL CONNECTIONS SECONDS.

Prints {"rate": responses per second, "busy": the fraction of one core that wrk used}. Fails if a
request fails.
"""

from __future__ import annotations

import json
import re
import resource
import subprocess
import sys
import time
import urllib.request

PATIENCE_S = 30.0


def until_answered(url: str) -> None:
    """Wait for a server that has just been started."""
    until = time.monotonic() + PATIENCE_S
    while True:
        try:
            urllib.request.urlopen(url).close()
            return
        except OSError:  # includes URLError
            if time.monotonic() > until:
                raise
        time.sleep(0.05)


def main(url: str, connections: str, seconds: str) -> None:
    until_answered(url)
    command = ["wrk", "--threads", "1", "--connections", connections, "--duration", seconds, url]
    told = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
    rate = re.search(r"Requests/sec: +([\d.]+)", told)
    if rate is None or "Non-2xx" in told or "Socket errors" in told:
        sys.exit(told)
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    busy = (used.ru_utime + used.ru_stime) / int(seconds)
    print(json.dumps({"rate": float(rate[1]), "busy": busy}))


if __name__ == "__main__":
    main(*sys.argv[1:])
