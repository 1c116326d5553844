"""Keeps what a gateway process knows of the functions up to date."""

from __future__ import annotations

import asyncio
import contextlib
import time

from funker.client.transport.event_loop import LoopTransport
from funker.gateway.request.function_cache import Directory
from funker.protocol.errors import CallError
from funker.protocol.status import RouterStatus

#: Seconds between two readings for unknown names. Strangers cause most of them.
GAP_S = 0.1
#: Seconds for the router to answer. A client with an unknown name waits no longer.
PATIENCE_S = 2.0


class FunctionList:
    """The router's list of functions. The `directory` may be up to a second behind."""

    def __init__(self, router: LoopTransport, page_host: str = "") -> None:
        self._router = router
        self.directory = Directory(page_host)
        #: Whether the directory has ever been filled.
        self.is_read = False
        self._reading = asyncio.Lock()
        self._read_at = -GAP_S

    async def follow(self) -> None:
        """Follow the list until the connection to the router is closed."""
        async for status in self._router.statuses():
            if status.has_list:
                self._learn(status)

    async def read_again(self) -> bool:
        """Read the list now, because a name isn't in the directory.

        Requests at the same time share a reading. Return False if no router has the list.
        """
        asked_at = time.monotonic()
        with contextlib.suppress(CallError, TimeoutError):
            async with asyncio.timeout(PATIENCE_S), self._reading:
                while self._read_at < asked_at:
                    await asyncio.sleep(self._read_at + GAP_S - time.monotonic())
                    began_at = time.monotonic()
                    status = RouterStatus.from_json(await self._router.query("status"))
                    if status.has_list:
                        self._learn(status)
                        self._read_at = began_at
                    else:
                        await asyncio.sleep(GAP_S)
                return True
        return False

    def _learn(self, status: RouterStatus) -> None:
        self.directory.learn(status.functions)
        self.is_read = True
