"""Batching store queries into one transaction."""

from __future__ import annotations

import asyncio

import pytest

from funker.jobs.queue.store import NewJob, Store
from funker.jobs.queue.store_thread import StoreThread


async def test_a_failed_query_does_not_affect_others_in_the_batch(store: Store) -> None:
    store_thread = StoreThread(store)

    def add(store: Store) -> list[str]:
        return store.add([NewJob("add")], 1.0)

    def fail(store: Store) -> list[str]:
        add(store)
        raise RuntimeError("a mistake")

    first, failed, last = await asyncio.gather(
        store_thread.run(add), store_thread.run(fail), store_thread.run(add), return_exceptions=True
    )
    assert isinstance(failed, RuntimeError)
    stored = await store_thread.run(Store.ls)
    assert {job.id for job in stored} == {*first, *last}  # type: ignore[misc]
    with pytest.raises(RuntimeError):
        await store_thread.run(fail)
