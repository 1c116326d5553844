"""On a swarm, the gateway's quick calls reach a function's container under a lease."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.command_line import Funker
from tests.waiting import until

REQUESTS = 2000
#: Doubles a number. With `path`, a replica sends the requests, because it is on the network.
HANDLER = f"""
import http.client

def handle(n=0, path=""):
    if not path:
        return 2 * n
    gateway = http.client.HTTPConnection("funker-gateway", 8080)
    for n in range({REQUESTS}):
        gateway.request("GET", f"{{path}}?n={{n}}")
        assert gateway.getresponse().read() == str(2 * n).encode()
"""


@pytest.mark.usefixtures("control_plane")
def test_most_calls_of_a_busy_function_use_a_lease(name: str, tmp_path: Path) -> None:
    funker = Funker(new_interpreter=True)
    (tmp_path / "handler.py").write_text(HANDLER)
    funker.ok("deploy", "--isolation", "none", "--slots", "4", "--public", tmp_path, name)

    def leased() -> int:
        (function,) = funker.ok("inspect", name).json
        return function["live"].get("leased", 0)

    def is_mostly_leased() -> bool:  # a busy machine may be too slow for a lease at times
        before = leased()
        funker.ok("call", name, f"path=/function/{name}")
        return leased() - before >= REQUESTS / 2

    until(is_mostly_leased)
