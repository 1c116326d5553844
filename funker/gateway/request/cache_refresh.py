"""Keeps the function cache of a gateway process up to date."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Sequence

from funker.client.transport.event_loop import LoopTransport
from funker.gateway.request.function_cache import FunctionCache
from funker.protocol.defaults import CATALOGUE_OVERDUE_S, MIN_REFRESH_INTERVAL_S
from funker.protocol.errors import AmbiguousFunction, CallError, FunctionNotFound, RouterUnavailable
from funker.protocol.messages import Error
from funker.protocol.status import RouterStatus

#: Timeout of a refresh after a cache miss.
ROUTER_QUERY_TIMEOUT_S = 2.0
#: The router rounds the age of the reconciler's last report by up to this much.
_AGE_ROUNDING_S = 0.05

#: The error for a request that depends on the list of functions, while no router provides it.
NO_LIST_ERROR = Error(
    code=RouterUnavailable.code,
    message="the gateway can't resolve this URL, because no router has the list of functions",
    hint="Try again in a moment. `funker up` starts the controller.",
)
_NO_SETTINGS_ERROR = NO_LIST_ERROR.replace(
    message="the function's settings are unknown, because the reconciler isn't responding"
)


class FunctionCacheRefresher:
    """Fills `cache` from the router's status, which it may lag by up to a second.

    `on_nat_networks` gets the `nat_networks` of each status.
    """

    def __init__(
        self,
        router: LoopTransport,
        dashboard_host: str = "",
        on_nat_networks: Callable[[Sequence[str]], None] = lambda _: None,
    ) -> None:
        self._router = router
        self._on_nat_networks = on_nat_networks
        self.cache = FunctionCache(dashboard_host)
        #: Whether the cache has been filled at least once.
        self.is_loaded = False
        self._refresh_lock = asyncio.Lock()
        self._refreshed_at = -MIN_REFRESH_INTERVAL_S
        self._report_lock = asyncio.Lock()
        # When the router got the reconciler's last report, as far as this process has checked.
        self._reported_at = 0.0
        # Functions that have replicas although the reconciler doesn't list them.
        self._unlisted: set[str] = set()

    async def follow(self) -> None:
        """Apply the router's status updates until the connection to the router is closed."""
        async for status in self._router.statuses():
            if status.has_catalogue:
                self._update(status)

    async def wait_until_loaded(self, timeout_s: float) -> bool:
        """Wait for the first list of functions. Return False if it doesn't arrive in time."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not self.is_loaded:
                    # `follow` may be pausing between two updates.
                    if not await self.refresh():
                        await asyncio.sleep(MIN_REFRESH_INTERVAL_S)
        return self.is_loaded

    async def look_up(self, name: str, credential: str) -> Error | None:
        """Load the settings of a function that isn't cached, since it may have just been deployed.

        Returns the error for its request if there is no such function, or no router to ask.
        """
        if self._is_settled(name):
            return None
        requested_at = time.monotonic()
        try:
            # The name may be short for a function in the environment of the client's token.
            reply = await self._router.query("function", function=name, credential=credential)
            full_name = reply.get("function", name)
            if reply.get("code") == AmbiguousFunction.code or self._is_settled(full_name):
                return None
            if not await self.refresh():
                return NO_LIST_ERROR
            if self._is_settled(full_name):
                return None
            is_reported = await self._wait_for_report(full_name, after=requested_at)
            reply = await self._router.query("function", function=name, credential=credential)
        except CallError as error:
            return Error(**error.fields())
        if reply.get("code") == FunctionNotFound.code:
            return Error(**reply)
        if not await self.refresh():
            return NO_LIST_ERROR
        function = self.cache.find(full_name)
        if function.status.replicas and not function.is_listed:
            if not is_reported:  # its settings may refuse this client
                return _NO_SETTINGS_ERROR
            self._unlisted.add(full_name)
        return None

    def _is_settled(self, name: str) -> bool:
        """Whether the function's settings are cached, or it is known to have none."""
        return self.cache.find(name).is_listed or name in self._unlisted

    async def _wait_for_report(self, name: str, *, after: float) -> bool:
        """Wait until the reconciler has reported to the router again. False if it is overdue.

        Ends early if the function appears in the cache. Raises `CallError`.
        """
        async with self._report_lock:  # concurrent callers share the queries
            while self._reported_at < after and not self._is_settled(name):
                asked_at = time.monotonic()
                status = RouterStatus.from_json(await self._router.query("controller"))
                if status.report_age_s >= CATALOGUE_OVERDUE_S:
                    return False
                if (age_s := status.snapshot_age_s) is not None:
                    self._reported_at = asked_at - age_s - _AGE_ROUNDING_S
                if self._reported_at < after:
                    await asyncio.sleep(MIN_REFRESH_INTERVAL_S)
        return True

    async def refresh_unless_recent(self) -> None:
        """Refresh the cache, unless that has just happened, or no router is connected."""
        is_recent = time.monotonic() < self._refreshed_at + MIN_REFRESH_INTERVAL_S
        if self._router.is_attached and not is_recent:
            await self.refresh()

    async def refresh(self) -> bool:
        """Refresh the cache now, after a cache miss.

        Concurrent callers share one query, and queries are rate-limited, because most misses come
        from unauthenticated clients. Returns False if no router provides the function list in time.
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
        self._on_nat_networks(status.nat_networks)
        self.cache.update(status.functions)
        self._unlisted = {name for name in self._unlisted if self.cache.find(name).status.replicas}
        self.is_loaded = True
