"""Programs that call functions, which call each other."""

from __future__ import annotations

import base64
import json
from concurrent.futures import ThreadPoolExecutor

from tests.faults import symptoms
from tests.journeys.day.user import User

#: `order` calls `price`. For members, `price` asks `order` for the last order.
ORDER = """
import funker
from notes import begin

def handle(key, member=False, last=False):
    begin(key)
    return 5 if last else 100 - funker.call("price", key=key, member=member)
"""
PRICE = """
import funker

def handle(key, member):
    return funker.call("order", key=key, last=True) if member else 1
"""


class Buyer(User):
    """Sends some orders at once. Every third is a member's."""

    interval_s = 6.0
    callers = 6

    def set_up(self) -> None:
        self.deploy("price", PRICE, "--isolation", "process")
        self.deploy("order", ORDER, "--isolation", "process")

    def step(self) -> None:
        with ThreadPoolExecutor(self.callers) as threads:
            list(threads.map(self._buy, range(self.callers)))

    def _buy(self, number: int) -> None:
        member = number % 3 == 0
        with self.operation(runs=1 + member) as operation:
            result = self.call("order", key=operation.key, member=member)
            assert result == ("95" if member else "99"), result


class McpClient(User):
    """Calls tools over MCP: quick ones, and one that takes longer than clients wait in silence."""

    interval_s = 30.0

    def set_up(self) -> None:
        code = (
            "import time\nfrom notes import begin\n"
            "def handle(key: str, seconds: int):\n    begin(key); time.sleep(seconds); return 'ok'"
        )
        self.deploy("research", code, "--isolation=process", "--no-internet", "--timeout=90s")

    def step(self) -> None:
        for seconds in (0, 0, 65 if self.soak.plan.seconds >= 600 else 6):
            with self.operation() as operation:
                params = {
                    "name": "research",
                    "arguments": {"key": operation.key, "seconds": seconds},
                }
                request = {"id": 1, "method": "tools/call", "params": params}
                response = self.post("/mcp", request, timeout=120)
                if '"isError": true' in response:
                    raise symptoms.Failure(symptoms.of_tool_error(response), response, operation.at)
                assert '"isError": false' in response, response
                assert '"text": "ok"' in response, response


#: Returns a file, and what it has received.
REPORT = """
import base64
from notes import begin

def handle(request, key: str, rows: int = 3):
    begin(key)
    file = "data:application/zip;base64," + base64.b64encode(b"\\xff" * 100_000 * rows).decode()
    return {"report.zip": file, "title": "Größe", "has_caller": bool(request.caller)}
"""


class StrictMcpClient(User):
    """Calls a tool that returns a file, with `null` for defaults and floats for integers."""

    interval_s = 30.0

    def set_up(self) -> None:
        self.deploy("tool-report", REPORT, "--isolation=process")

    def step(self) -> None:
        for rows, size in ((None, 300_000), (1.0, 100_000)):
            with self.operation() as operation:
                params = {"name": "tool-report", "arguments": {"key": operation.key, "rows": rows}}
                response = self.post("/mcp", {"id": 1, "method": "tools/call", "params": params})
                if '"isError": true' in response:
                    raise symptoms.Failure(symptoms.of_tool_error(response), response, operation.at)
                message = response.strip().splitlines()[-1].removeprefix("data: ")
                text, file = json.loads(message)["result"]["content"]
                assert '"title":"Größe","has_caller":true' in text["text"], text
                assert base64.b64decode(file["resource"]["blob"]) == b"\xff" * size
