"""What all requests to `funker.page` share."""

from __future__ import annotations

import asyncio
import math
import time
from typing import Any, NamedTuple, TypeVar

from funker.client.builtin_request import BuiltinRequest
from funker.client.transport.event_loop import LoopTransport
from funker.jobs.dashboard.overview import FunctionStates
from funker.jobs.history.collector import CallHistory
from funker.jobs.history.rollup_store import MinutesStore
from funker.jobs.queue.store_thread import StoreThread
from funker.protocol.errors import (
    CallError,
)
from funker.protocol.key_permissions import covers
from funker.protocol.messages import Result
from funker.service.builtin_request import Request

T = TypeVar("T")

#: Seconds for `funker.fleet` to answer, and for which the answer is used again.
FLEET_S, KNOWN_S = 5.0, 5.0
#: Seconds between two new answers. Each costs the engine a list of all services.
NEW_S = 0.2


class Page:
    """The components that requests use, and a cache of `funker.fleet`. Not thread-safe."""

    def __init__(
        self,
        states: FunctionStates,
        minutes: MinutesStore,
        history: CallHistory,
        store_thread: StoreThread,
        router: LoopTransport,
    ) -> None:
        self.states = states
        self.minutes = minutes
        self.history = history
        self.store_thread = store_thread
        self._router = router
        #: The last lists of functions, for all who ask at the same time.
        self.lists: dict[tuple[float, tuple[str, ...], bool], Result] = {}
        #: Answers of `funker.fleet`, each with its time.
        self._answers: dict[tuple[str, str, int | None], tuple[float, Any]] = {}

    async def fleet(
        self, request: BuiltinRequest[T], *, version: int | None = 0, is_new: bool = False
    ) -> T | None:
        """Ask `funker.fleet` about a function. The answer may be `KNOWN_S` old, but is for this
        `version`.

        Returns None if the reconciler doesn't answer, or doesn't know the function.
        """
        key = (request.operation, request.get("name", ""), version)
        now = time.monotonic()
        known: T | None
        at, known = self._answers.get(key, (-math.inf, None))
        if is_new:  # all who ask meanwhile share the next answer
            await asyncio.sleep(at + NEW_S - now)
            at, known = self._answers.get(key, (-math.inf, None))
        if now < at + (0 if is_new else KNOWN_S):
            return known
        now = time.monotonic()
        try:
            known = request.result(await self._router.run_routed(request.call(deadline=FLEET_S)))
        except CallError:
            known = None
        recent = {key: each for key, each in self._answers.items() if now < each[0] + KNOWN_S}
        self._answers = {**recent, key: (now, known)}
        return known


class Asker(NamedTuple):
    """Who asks, and what this key's owner may call."""

    name: str
    grants: tuple[str, ...]
    #: Whether compressed answers are welcome.
    gzip: bool

    def sees(self, function: str) -> bool:
        return covers(self.grants, function)


class PageRequest(Request):
    async def answer(self, page: Page, asker: Asker) -> object:
        """Raises `FunkerError`."""
        raise NotImplementedError
