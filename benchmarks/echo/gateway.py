"""A gateway process that responds to function requests itself, without making calls."""

from __future__ import annotations

from typing import Any

from funker.gateway import server
from funker.gateway.app import App
from funker.gateway.http.cycle import RequestCycle

HEADERS = [(b"content-type", b"application/json"), (b"content-length", b"1")]


async def handle_call(_app: App, _target: Any, cycle: RequestCycle) -> None:
    while (await cycle.read())[1]:
        pass
    await cycle.respond(200, HEADERS, b"3")


if __name__ == "__main__":
    App._handle_call = handle_call  # type: ignore[assignment,method-assign]
    server.main()
