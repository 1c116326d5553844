"""Removing old jobs."""

from __future__ import annotations

import pytest

from funker.jobs.queue import store as store_module
from funker.jobs.queue.store import ROW_OVERHEAD_BYTES, NewJob, State, Store, Transition
from funker.jobs.queue.store_thread import StoreThread
from funker.jobs.retention import Retention, sweep

NOW, DAY = 1_000_000_000.0, 86400.0


def ended_job(store: Store, state: State, at: float) -> str:
    (id,) = store.add([NewJob("add", bytes(1000))], at)
    (job,) = store.begin([id], at, {})
    store.end(job, Transition(state), at)
    return id


async def test_old_jobs_are_removed_and_failed_jobs_stay_longer(store: Store) -> None:
    (waiting,) = store.add([NewJob("add")], NOW - 99 * DAY)
    for age in (100, 8):
        ended_job(store, State.DONE, NOW - age * DAY)
    kept = {
        ended_job(store, State.DONE, NOW - 6 * DAY),
        ended_job(store, State.DEAD, NOW - 80 * DAY),
    }
    ended_job(store, State.LOST, NOW - 91 * DAY)
    await sweep(StoreThread(store), Retention.read({}), NOW)
    assert {job.id for job in store.ls()} == {waiting, *kept}


@pytest.mark.parametrize("batch_size", [3, 100])
async def test_the_oldest_jobs_are_removed_with_any_batch_size(
    store: Store, monkeypatch: pytest.MonkeyPatch, batch_size: int
) -> None:
    monkeypatch.setattr(store_module, "SCAN_BATCH_SIZE", batch_size)
    dead = ended_job(store, State.DEAD, NOW - 100)
    done = [ended_job(store, State.DONE, NOW - age) for age in range(20, 0, -1)]
    retention = Retention(done_s=DAY, done_bytes=10 * (ROW_OVERHEAD_BYTES + 1000), dead_s=DAY)
    await sweep(StoreThread(store), retention, NOW)
    assert {job.id for job in store.ls()} == {dead, *done[-10:]}
