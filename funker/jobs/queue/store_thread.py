"""Runs queries in one thread, with group commit: queued queries share the next transaction."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

from funker.jobs.db.database import Deadlock, StoreUnreachable
from funker.jobs.queue.store import Store
from funker.protocol.errors import FunkerError

log = logging.getLogger(__name__)
T = TypeVar("T")

#: Delay before retrying after a store error.
STORE_RETRY_DELAY_S = 1.0
#: Maximum number of queries in one transaction.
MAX_BATCH_SIZE = 512
#: How often to retry a query whose transaction deadlocks with another process.
DEADLOCK_RETRIES = 3


class StoreThread:
    """Runs a store's queries in a dedicated thread. Bound to one event loop."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="funker-jobs-store")
        self._queue: list[tuple[Callable[[Store], Any], asyncio.Future[Any]]] = []
        self._drain_task: asyncio.Task[None] | None = None
        self._batch_started_at = 0.0

    @property
    def transaction_age_s(self) -> float:
        """How long the current batch of queries has been running. 0 if there is none."""
        return time.monotonic() - self._batch_started_at if self._drain_task else 0.0

    async def run(self, work: Callable[[Store], T]) -> T:
        """Run `work` in a transaction, and return the result after the commit.

        Propagates exceptions from `work` and from the store.
        """
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._queue.append((work, future))
        if self._drain_task is None:
            self._batch_started_at = time.monotonic()
            self._drain_task = asyncio.create_task(self._drain())
        return await future

    async def _drain(self) -> None:
        loop = asyncio.get_running_loop()
        while self._queue:
            batch = self._queue[:MAX_BATCH_SIZE]
            self._queue = self._queue[MAX_BATCH_SIZE:]
            outcomes = await loop.run_in_executor(
                self._thread, self._commit, [work for work, _ in batch]
            )
            self._batch_started_at = time.monotonic()
            for (_, future), outcome in zip(batch, outcomes, strict=True):
                if future.done():
                    continue  # the caller has been cancelled
                if isinstance(outcome, Exception):
                    future.set_exception(outcome)
                else:
                    future.set_result(outcome)
        self._drain_task = None

    def _commit(
        self, batch: list[Callable[[Store], Any]], retries: int = DEADLOCK_RETRIES
    ) -> list[Any]:
        try:
            with self.store.transaction():
                return [work(self.store) for work in batch]
        except StoreUnreachable as error:
            return [error] * len(batch)
        except Deadlock as error:
            if len(batch) == 1:
                return self._commit(batch, retries - 1) if retries else [error]
        except Exception as error:  # noqa: BLE001 - re-raised in the query's caller
            if len(batch) == 1:
                return [error]
        # One query failed and rolled back the batch, so run each in its own transaction.
        return [outcome for work in batch for outcome in self._commit([work])]


async def retry_until_available(attempt: Callable[[], Awaitable[T]]) -> T:
    """Retry until the store is available again. Repeats of the same error aren't logged."""
    last_error = ""
    while True:
        try:
            return await attempt()
        except FunkerError as error:
            if error.message != last_error:
                log.error(error)
            last_error = error.message
            await asyncio.sleep(STORE_RETRY_DELAY_S)
