"""Dependencies and caches shared by all `funker.page` requests."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, TypeVar, cast

from funker.admin import fleet_api
from funker.client.builtin_request import BuiltinRequest
from funker.client.transport.event_loop import LoopTransport
from funker.jobs.dashboard.overview import Overview
from funker.jobs.history.collector import CallHistory
from funker.jobs.history.rollup_store import RollupStore
from funker.jobs.queue.store_thread import StoreThread
from funker.protocol.errors import (
    CallError,
    RouterUnavailable,
)
from funker.protocol.key_permissions import CONTROL, FLEET, covers, covers_metrics
from funker.protocol.messages import Call, Result
from funker.service.builtin_request import Request
from funker.spec.policies.allowed_ips import refusing
from funker.telemetry.admission import ALLOW_LISTS_QUERY, CLIENT_ADDRESS

T = TypeVar("T")

#: Timeout of a request to `funker.fleet`.
FLEET_TIMEOUT_S = 5.0
#: How long a result of `funker.fleet` is cached.
FLEET_CACHE_TTL_S = 5.0
#: Rate limit for requests that bypass the cache. Each makes the Docker engine list all services.
MIN_FLEET_REFRESH_INTERVAL_S = 0.2


class DashboardContext:
    """The dependencies of request handlers, and a cache of `funker.fleet`. Not thread-safe."""

    def __init__(
        self,
        overview: Overview,
        rollups: RollupStore,
        history: CallHistory,
        store_thread: StoreThread,
        router: LoopTransport,
        ticket_outcomes: Mapping[str, int],
    ) -> None:
        self.overview = overview
        self.rollups = rollups
        self.history = history
        self.store_thread = store_thread
        self.router = router
        #: The number of calls of `funker.jobs` that have used a ticket, by outcome.
        self.ticket_outcomes = ticket_outcomes
        #: Encoded function lists of the latest snapshot, by its time and the unnamed viewer.
        self.function_lists: dict[tuple[float, Viewer], Result] = {}
        #: The last result of `functions`, which is used while the reconciler is unavailable.
        self._last_functions: Sequence[Mapping[str, Any]] | None = None
        #: Results of `funker.fleet` with their fetch times, by operation, function and version.
        self._fleet_cache: dict[tuple[str, str, int | None], tuple[float, Any]] = {}

    async def hidden_from(self, call: Call, grants: Sequence[str]) -> frozenset[str]:
        """Return the functions whose allow lists refuse an HTTP client. Raises `CallError`.

        A key that manages functions sees them from any address.
        """
        if call.http is None or covers(grants, FLEET):
            return frozenset()
        if (lists := await self.router.query(ALLOW_LISTS_QUERY)) is None:
            raise RouterUnavailable("the router has no list of functions yet", hint="Try again.")
        return refusing(lists, call.http.get(CLIENT_ADDRESS, ""))

    async def functions(self, *, bypass_cache: bool) -> Sequence[Mapping[str, Any]]:
        """Return all functions with their labels. Raises `RouterUnavailable`."""
        if (listed := await self.fleet(fleet_api.ls(), bypass_cache=bypass_cache)) is not None:
            self._last_functions = listed
        if self._last_functions is None:
            raise RouterUnavailable(
                "the reconciler is not responding", hint="`funker up` starts it."
            )
        return self._last_functions

    async def fleet(
        self, request: BuiltinRequest[T], *, version: int | None = 0, bypass_cache: bool = False
    ) -> T | None:
        """Send a request to `funker.fleet`, or return its cached result.

        Results are cached for `FLEET_CACHE_TTL_S`, separately for each `version`. Returns None if
        the reconciler is unavailable or the function doesn't exist.
        """
        key = (request.operation, request.get("name", ""), version)
        now = time.monotonic()
        result: T | None
        fetched_at, result = self._fleet_cache.get(key, (-math.inf, None))
        if bypass_cache:  # concurrent requests share the next result
            await asyncio.sleep(fetched_at + MIN_FLEET_REFRESH_INTERVAL_S - now)
            fetched_at, result = self._fleet_cache.get(key, (-math.inf, None))
        if now < fetched_at + (0 if bypass_cache else FLEET_CACHE_TTL_S):
            return cast("T | None", result)
        now = time.monotonic()
        try:
            result = request.result(
                await self.router.run_routed(request.call(deadline=FLEET_TIMEOUT_S))
            )
        except CallError:
            result = None
        unexpired = {
            key: entry
            for key, entry in self._fleet_cache.items()
            if now < entry[0] + FLEET_CACHE_TTL_S
        }
        self._fleet_cache = {**unexpired, key: (now, result)}
        return result


class Viewer(NamedTuple):
    """The caller's key: its name, and the patterns of the functions that it may call."""

    name: str
    grants: tuple[str, ...]
    #: Whether the client accepts gzip-compressed responses.
    gzip: bool
    #: The functions whose allow lists refuse the client.
    hidden: frozenset[str]

    @property
    def is_operator(self) -> bool:
        """Whether this is the command line, or a program of the local controller's owner."""
        return self.name in ("", CONTROL) and covers(self.grants, FLEET)

    def can_see(self, function: str) -> bool:
        return function not in self.hidden and covers(self.grants, function)

    def can_count(self, function: str) -> bool:
        """Whether the viewer may read the function's metrics."""
        return function not in self.hidden and covers_metrics(self.grants, function)


class DashboardRequest(Request):
    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        """Execute the request and return its result. Raises `FunkerError`."""
        raise NotImplementedError
