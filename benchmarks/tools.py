"""Measures a tool call over `/mcp` against the same call over HTTP, and a warm sandbox run.

One caller at a time alternates between these kinds of call, on this machine.
"""

from __future__ import annotations

import http.client
import json
import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from benchmarks.report import Report, at_most_times, main, percentile
from benchmarks.rig.processes import free_port
from funker.backends.local.backend import Local
from funker.deploy.deployer import Deployer
from funker.deploy.keys import create_key
from funker.project.reader import read_function

EXAMPLES = Path(__file__).resolve().parent.parent / "examples"
#: Targets for a tool call and for `print(1)`, as ratios to a plain call over HTTP.
MAX_TOOL_RATIO = 1.4
MAX_SANDBOX_RATIO = 40


def measure(report: Report, *, calls: int) -> None:
    own = {name: value for name, value in os.environ.items() if not name.startswith("FUNKER_")}
    with tempfile.TemporaryDirectory(prefix="fk-", dir="/tmp") as directory:
        backend = Local({**own, "FUNKER_STATE_DIR": directory})
        port = free_port()
        backend.up({"FUNKER_HTTP": str(port)})
        try:
            for name in ("add", "sandbox"):
                origin = {"name": name, "source": str(EXAMPLES / name)}
                function = read_function(origin, own, flags={"isolation": "process"})
                Deployer(backend).deploy(function)
            token = create_key(backend, "model", call=["*"], serve=[]).token
            compare(report, http.client.HTTPConnection("127.0.0.1", port), token, calls)
        finally:
            backend.down()


def compare(report: Report, gateway: http.client.HTTPConnection, token: str, calls: int) -> None:
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

    def timed_request(path: str, body: object, expected: bytes) -> Callable[[], float]:
        def send() -> float:
            began = time.perf_counter()
            gateway.request("POST", path, json.dumps(body).encode(), headers)
            result = gateway.getresponse().read()
            assert expected in result, result
            return (time.perf_counter() - began) * 1000

        return send

    numbers = {"x": 1, "y": 2}
    message = {"id": 1, "method": "tools/call", "params": {"name": "add", "arguments": numbers}}
    plain = timed_request("/function/add", numbers, b"3")
    tool = timed_request("/mcp", message, b'"text": "3"')
    over_http, over_mcp = zip(*[(plain(), tool()) for _ in range(calls)], strict=True)
    floor = percentile(over_http, 50)
    report.add(
        "a tool's call, median",
        percentile(over_mcp, 50),
        "ms",
        floor=floor,
        floor_is="the same call over HTTP",
        target=at_most_times(MAX_TOOL_RATIO, floor),
    )
    run = timed_request("/function/sandbox", {"code": "print(1)"}, b"1\\n")
    report.add(
        "`print(1)` in the sandbox, median",
        percentile([run() for _ in range(calls // 10)], 50),
        "ms",
        floor=floor,
        floor_is="a call that adds",
        target=at_most_times(MAX_SANDBOX_RATIO, floor),
    )


if __name__ == "__main__":
    main("tools", measure, calls=1000)
