"""Runs queries in one thread, with group commit: queued queries share the next transaction."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import queue
import threading
import time
import weakref
from collections.abc import Awaitable, Callable
from functools import partial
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

#: A query, and the future for its result.
_Query = tuple[Callable[[Store], Any], asyncio.Future[Any]]


class StoreThread:
    """Runs a store's queries in a dedicated thread. Bound to one event loop."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self._waiting: list[_Query] = []
        # None while no batch is running or about to start.
        self._batch_started_at: float | None = None
        # Not an executor, whose futures and locks take as long as a short transaction.
        self._tasks: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        threading.Thread(
            target=_run_tasks, args=(self._tasks,), name="funker-jobs-store", daemon=True
        ).start()
        weakref.finalize(self, self._tasks.put, None)

    @property
    def transaction_age_s(self) -> float:
        """How long the current batch of queries has been running. 0 if there is none."""
        return 0.0 if self._batch_started_at is None else time.monotonic() - self._batch_started_at

    async def run(self, work: Callable[[Store], T]) -> T:
        """Run `work` in a transaction, and return the result after the commit.

        Propagates exceptions from `work` and from the store.
        """
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        self._waiting.append((work, future))
        if self._batch_started_at is None:
            self._batch_started_at = time.monotonic()
            loop.call_soon(self._start_batch)  # the other ready tasks may add their queries
        return await future

    def _start_batch(self) -> None:
        batch = self._waiting[:MAX_BATCH_SIZE]
        del self._waiting[:MAX_BATCH_SIZE]
        self._batch_started_at = time.monotonic()
        self._tasks.put(partial(self._run_batch, batch, asyncio.get_running_loop()))

    def _finish_batch(self, batch: list[_Query], outcomes: list[Any]) -> None:
        for (_, future), outcome in zip(batch, outcomes, strict=True):
            if future.done():
                continue  # the caller has been cancelled
            if isinstance(outcome, Exception):
                future.set_exception(outcome)
            else:
                future.set_result(outcome)
        self._batch_started_at = None
        if self._waiting:
            self._start_batch()

    # In the store's thread

    def _run_batch(self, batch: list[_Query], loop: asyncio.AbstractEventLoop) -> None:
        outcomes = self._commit([work for work, _ in batch])
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(self._finish_batch, batch, outcomes)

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


def _run_tasks(tasks: queue.SimpleQueue[Callable[[], None] | None]) -> None:
    while task := tasks.get():
        task()
        del task  # it refers to its `StoreThread`, and to the bodies of its jobs


async def retry_until_available[T](attempt: Callable[[], Awaitable[T]]) -> T:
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
