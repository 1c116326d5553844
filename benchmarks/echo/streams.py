"""A gateway process that generates the chunks of streamed responses itself."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

from benchmarks.programs import chunks
from funker.gateway import server
from funker.gateway.app import App
from funker.gateway.http.cycle import RequestCycle


async def handle_call(_app: App, target: Any, cycle: RequestCycle) -> None:
    arguments = {name: values[0] for name, values in parse_qs(cycle.head.query.decode()).items()}
    read = 0
    more = True
    while more:
        data, more = await cycle.read()
        read += len(data)
    await cycle.begin(200, [])
    if target.function == "ticks":
        async for chunk in chunks.ticks(int(arguments["count"]), float(arguments["pause"])):
            await cycle.write(chunk.encode())
    elif target.function == "down":
        with Path(arguments["path"]).open("rb") as file:
            while data := file.read(1 << 16):
                await cycle.write(data)
    await cycle.end(str(read).encode() if target.function == "up" else b"")


if __name__ == "__main__":
    App._handle_call = handle_call  # type: ignore[assignment,method-assign]
    server.main()
