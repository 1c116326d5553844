"""Reads streamed results in coroutines."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from funker.client.transport.stream_reader import Outcome, StreamReader, UpdateWindow
from funker.protocol.messages import Part


class AsyncStreamReader(StreamReader):
    """A `StreamReader` for `async for`. Bound to the transport's event loop."""

    #: If set, the iterator yields `b""` after this many seconds without a chunk.
    heartbeat_interval_s: float | None = None

    def __init__(self, first: Part, update_window: UpdateWindow) -> None:
        super().__init__(first, update_window)
        self._items: asyncio.Queue[Part | Outcome] = asyncio.Queue()

    def put(self, item: Part | Outcome) -> None:
        self._items.put_nowait(item)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        try:
            while True:
                try:
                    async with asyncio.timeout(self.heartbeat_interval_s):
                        item = await self._items.get()
                except TimeoutError:
                    yield b""
                    continue
                if (data := self._consume(item)) is None:
                    return
                yield data
        finally:
            self.close()
