"""Measures a server's maximum request rate: wrk.py URL CONNECTIONS SECONDS [BODY [HEADER]].

Prints {"requests": responses, "rate": responses per second, "p99_ms": the 99th percentile of their
latency, "busy": the fraction of one core that wrk used}. Fails if a request fails, or if any
response has another body than BODY, or lacks the header with the name HEADER.
"""

from __future__ import annotations

import json
import re
import resource
import subprocess
import sys
import tempfile
import time
import urllib.request

REQUEST_TIMEOUT_S = 30.0
MS_BY_UNIT = {"us": 0.001, "ms": 1, "s": 1000}
#: A script for wrk that counts the responses with status 200, the expected body and header.
CHECK = """
local threads = {}
function setup(thread) table.insert(threads, thread) end
function init(arguments) expected, header, correct = arguments[1], arguments[2], 0 end
function response(status, headers, body)
  if status == 200 and body == expected and (not header or headers[header]) then
    correct = correct + 1
  end
end
function done() print("Correct: " .. threads[1]:get("correct")) end
"""


def wait_until_ready(url: str) -> None:
    """Wait for a server that has just been started."""
    until = time.monotonic() + REQUEST_TIMEOUT_S
    while True:
        try:
            urllib.request.urlopen(url).close()
            return
        except OSError:  # includes URLError
            if time.monotonic() > until:
                raise
        time.sleep(0.05)


def run_wrk(url: str, connections: str, seconds: int, expected: tuple[str, ...]) -> str:
    command = ["wrk", "--threads", "1", "--connections", connections, "--duration", str(seconds)]
    command += ["--latency", "--timeout", f"{REQUEST_TIMEOUT_S:.0f}"]
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as script:
        script.write(CHECK)
        script.flush()
        command += ["--script", script.name, url, "--", *expected] if expected else [url]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def main(url: str, connections: str, min_seconds: str, *expected: str) -> None:
    wait_until_ready(url)
    seconds = int(min_seconds)
    output = run_wrk(url, connections, seconds, expected)
    if " 0 requests in" in output and "Socket errors" not in output:
        # A server that starts a container for each request can need longer than a short turn.
        seconds = max(seconds, round(REQUEST_TIMEOUT_S))
        output = run_wrk(url, connections, seconds, expected)
    rate = re.search(r"Requests/sec: +([\d.]+)", output)
    requests = re.search(r"([1-9]\d*) requests in", output)
    p99 = re.search(r"^ +99% +([\d.]+)(us|ms|s)", output, re.MULTILINE)
    if not (rate and requests and p99) or "Non-2xx" in output or "Socket errors" in output:
        sys.exit(output)
    if expected and f"Correct: {requests[1]}\n" not in output:
        sys.exit(f"{output}not every response had {expected}")
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    busy = (used.ru_utime + used.ru_stime) / seconds
    p99_ms = float(p99[1]) * MS_BY_UNIT[p99[2]]
    load = {"requests": int(requests[1]), "rate": float(rate[1]), "p99_ms": p99_ms, "busy": busy}
    print(json.dumps(load))


if __name__ == "__main__":
    main(*sys.argv[1:])
