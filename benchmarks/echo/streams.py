"""A gateway process that generates the chunks of streamed responses itself."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

from benchmarks.programs import parts
from funker.gateway import server
from funker.gateway.app import App
from funker.gateway.http.cycle import RequestCycle


async def answer(_app: App, target: Any, conversation: RequestCycle) -> None:
    given = {name: each[0] for name, each in parse_qs(conversation.head.query.decode()).items()}
    read = 0
    more = True
    while more:
        data, more = await conversation.read()
        read += len(data)
    await conversation.begin(200, [])
    if target.function == "ticks":
        async for part in parts.ticks(int(given["count"]), float(given["pause"])):
            await conversation.write(part.encode())
    elif target.function == "down":
        with Path(given["path"]).open("rb") as file:
            while data := file.read(1 << 16):
                await conversation.write(data)
    await conversation.end(str(read).encode() if target.function == "up" else b"")


if __name__ == "__main__":
    App._handle_call = answer  # type: ignore[assignment,method-assign]
    server.main()
