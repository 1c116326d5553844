"""Keeps the function cache of a gateway process up to date."""

from __future__ import annotations

import asyncio
import contextlib
import time

from funker.client.transport.event_loop import LoopTransport
from funker.gateway.request.function_cache import FunctionCache
from funker.protocol.errors import CallError
from funker.protocol.status import RouterStatus

#: Rate limit for refreshes on a cache miss. Most misses come from unauthenticated clients.
MIN_REFRESH_INTERVAL_S = 0.1
#: Timeout of a refresh, and thus the longest that a request waits after a cache miss.
ROUTER_QUERY_TIMEOUT_S = 2.0


class FunctionCacheRefresher:
    """Fills `cache` from the router's status, which it may lag by up to a second."""

    def __init__(self, router: LoopTransport, dashboard_host: str = "") -> None:
        self._router = router
        self.cache = FunctionCache(dashboard_host)
        #: Whether the cache has been filled at least once.
        self.is_loaded = False
        self._refresh_lock = asyncio.Lock()
        self._refreshed_at = -MIN_REFRESH_INTERVAL_S

    async def follow(self) -> None:
        """Apply the router's status updates until the connection to the router is closed."""
        async for status in self._router.statuses():
            if status.has_catalogue:
                self._update(status)

    async def refresh(self) -> bool:
        """Refresh the cache now, after a cache miss.

        Concurrent callers share one query. Returns False if no router provides the function list in
        time.
        """
        requested_at = time.monotonic()
        with contextlib.suppress(CallError, TimeoutError):
            async with asyncio.timeout(ROUTER_QUERY_TIMEOUT_S), self._refresh_lock:
                while self._refreshed_at < requested_at:
                    await asyncio.sleep(
                        self._refreshed_at + MIN_REFRESH_INTERVAL_S - time.monotonic()
                    )
                    started_at = time.monotonic()
                    status = RouterStatus.from_json(await self._router.query("status"))
                    if status.has_catalogue:
                        self._update(status)
                        self._refreshed_at = started_at
                    else:
                        await asyncio.sleep(MIN_REFRESH_INTERVAL_S)
                return True
        return False

    def _update(self, status: RouterStatus) -> None:
        self.cache.update(status.functions)
        self.is_loaded = True
