"""Retention policy: deletes old jobs, in small batches so that other queries aren't blocked.

FUNKER_JOBS_KEEP       how long successful and cancelled jobs and the call history are kept (7d)
FUNKER_JOBS_KEEP_SIZE  the storage limit for these jobs. The oldest are deleted first (4g)
FUNKER_JOBS_KEEP_DEAD  how long dead and lost jobs are kept (90d)
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Mapping
from typing import NamedTuple, Self

from funker.jobs.db import preview_names
from funker.jobs.files.requests import delete_expired
from funker.jobs.history.collector import CallHistory
from funker.jobs.queue.store import REMOVE_BATCH_SIZE, Store
from funker.jobs.queue.store_thread import StoreThread
from funker.protocol.errors import FunkerError
from funker.spec.parse.values import parse_duration, parse_size

log = logging.getLogger(__name__)

SWEEP_INTERVAL_S = 600.0
#: A preview's last calls and jobs end after its removal, and its name must stay on record as long.
_PREVIEW_NAME_MARGIN_S = 7 * 86_400


class Retention(NamedTuple):
    """Retention limits. `done` is successful and cancelled jobs, `dead` is dead and lost ones."""

    done_s: float
    done_bytes: int
    dead_s: float

    @classmethod
    def read(cls, environ: Mapping[str, str]) -> Self:
        """Read the limits from environment variables. Raises `SpecError`."""
        keep = "FUNKER_JOBS_KEEP"
        size = "FUNKER_JOBS_KEEP_SIZE"
        dead = "FUNKER_JOBS_KEEP_DEAD"
        return cls(
            parse_duration(environ.get(keep) or "7d", field=keep),
            parse_size(environ.get(size) or "4g", field=size),
            parse_duration(environ.get(dead) or "90d", field=dead),
        )


async def run(store_thread: StoreThread, history: CallHistory, retention: Retention) -> None:
    while True:
        try:
            await sweep(store_thread, retention, now := time.time())
            await history.remove_old(now - retention.done_s)
        except FunkerError as error:
            log.error(error)
        await asyncio.sleep(SWEEP_INTERVAL_S)


async def sweep(store_thread: StoreThread, retention: Retention, now: float) -> None:
    """Delete the jobs that exceed the age or size limits, and their files. Raises store errors."""
    size_cutoff = await _size_cutoff(store_thread, retention.done_bytes)
    done_cutoff = max(now - retention.done_s, size_cutoff)
    for is_dead, before in ((False, done_cutoff), (True, now - retention.dead_s)):

        def remove_batch(store: Store, before: float = before, is_dead: bool = is_dead) -> int:
            return store.remove_old(before, is_dead=is_dead)

        while await store_thread.run(remove_batch) == REMOVE_BATCH_SIZE:
            pass
    await delete_expired(store_thread, now)
    names_cutoff = now - max(retention.done_s, retention.dead_s) - _PREVIEW_NAME_MARGIN_S
    await store_thread.run(lambda store: preview_names.remove_old(store, names_cutoff))


async def _size_cutoff(store_thread: StoreThread, max_bytes: int) -> float:
    """Return the earliest end time from which successful and cancelled jobs fit into `max_bytes`.

    The newest job is always kept. Returns 0 if all jobs fit.
    """
    since = math.inf
    total = 0
    while batch := await store_thread.run(lambda store, before=since: store.done_sizes(before)):  # type: ignore[misc]
        for ended_at, size in batch:
            if total and total + size > max_bytes:
                return since
            since = ended_at
            total += size
    return 0.0
