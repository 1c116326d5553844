"""Programs that call functions, which call each other."""

from __future__ import annotations

import base64
import json
from concurrent.futures import ThreadPoolExecutor

from tests.faults import symptoms
from tests.faults.ledger import Operation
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


def call_tool(user: User, operation: Operation, name: str, **arguments) -> list[dict]:
    """Call a tool with the operation's key, and return the content of its result."""
    params = {"name": name, "arguments": {"key": operation.key, **arguments}}
    text = user.post("/mcp", {"id": 1, "method": "tools/call", "params": params}, timeout=120)
    response = json.loads(text.strip().splitlines()[-1].removeprefix("data: "))
    if "error" in response or response["result"]["isError"]:
        raise symptoms.Failure(symptoms.of_mcp_error(response), text, operation.at)
    return response["result"]["content"]


class McpClient(User):
    """Calls tools over MCP: quick ones, and one that takes longer than clients wait in silence."""

    interval_s = 30.0

    def set_up(self) -> None:
        code = (
            "import time\nfrom notes import begin\n"
            "def handle(key: str, seconds: int):\n    begin(key); time.sleep(seconds); return 'ok'"
        )
        self.deploy("research", code, "--isolation", "process", "--no-internet", "--timeout=90s")

    def step(self) -> None:
        for seconds in (0, 0, 65 if self.soak.plan.seconds >= 600 else 6):
            with self.operation() as operation:
                content = call_tool(self, operation, "research", seconds=seconds)
                assert content == [{"type": "text", "text": "ok"}], content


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
        self.deploy("tool-report", REPORT, "--isolation", "process")

    def step(self) -> None:
        for rows, size in ((None, 300_000), (1.0, 100_000)):
            with self.operation() as operation:
                text, file = call_tool(self, operation, "tool-report", rows=rows)
                assert '"title":"Größe","has_caller":true' in text["text"], text
                assert base64.b64decode(file["resource"]["blob"]) == b"\xff" * size
