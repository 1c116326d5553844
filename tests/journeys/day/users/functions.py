"""Programs that call functions, which call each other."""

from __future__ import annotations

import base64
import json
from concurrent.futures import ThreadPoolExecutor

from tests.journeys.day import symptoms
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

    every = 6.0

    def arrive(self) -> None:
        self.deploy("price", PRICE, "--isolation", "process")
        self.deploy("order", ORDER, "--isolation", "process")

    def turn(self) -> None:
        with ThreadPoolExecutor(6) as threads:
            list(threads.map(self._buy, range(6)))

    def _buy(self, number: int) -> None:
        member = number % 3 == 0
        with self.promise(runs=1 + member) as promise:
            answer = self.call("order", key=promise.key, member=member)
            assert answer == ("95" if member else "99"), answer


class Model(User):
    """Calls tools over MCP: quick ones, and one that takes longer than clients wait in silence."""

    every = 30.0

    def arrive(self) -> None:
        code = (
            "import time\nfrom notes import begin\n"
            "def handle(key: str, seconds: int):\n    begin(key); time.sleep(seconds); return 'ok'"
        )
        self.deploy("research", code, "--isolation=process", "--no-internet", "--timeout=90s")

    def turn(self) -> None:
        for seconds in (0, 0, 65 if self.day.seconds >= 600 else 6):
            with self.promise() as promise:
                params = {"name": "research", "arguments": {"key": promise.key, "seconds": seconds}}
                request = {"id": 1, "method": "tools/call", "params": params}
                response = self.ask("/mcp", request, timeout=120)
                if '"isError": true' in response:
                    raise symptoms.Failure(symptoms.of_tool_error(response), response, promise.at)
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


class StrictModel(User):
    """Calls a tool that returns a file, with `null` for defaults and floats for integers."""

    every = 30.0

    def arrive(self) -> None:
        self.deploy("tool-report", REPORT, "--isolation=process")

    def turn(self) -> None:
        for rows, size in ((None, 300_000), (1.0, 100_000)):
            with self.promise() as promise:
                params = {"name": "tool-report", "arguments": {"key": promise.key, "rows": rows}}
                response = self.ask("/mcp", {"id": 1, "method": "tools/call", "params": params})
                if '"isError": true' in response:
                    raise symptoms.Failure(symptoms.of_tool_error(response), response, promise.at)
                message = response.strip().splitlines()[-1].removeprefix("data: ")
                text, file = json.loads(message)["result"]["content"]
                assert '"title":"Größe","has_caller":true' in text["text"], text
                assert base64.b64decode(file["resource"]["blob"]) == b"\xff" * size
