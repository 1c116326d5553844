"""A process keeps its lease while its store is busy, and gives it up if the store hangs."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest

from funker.jobs.queue import lease as lease_module
from funker.jobs.queue.lease import Lease
from funker.jobs.queue.store import NewJob, Store
from funker.jobs.queue.store_thread import StoreThread
from tests.postgres import Postgres
from tests.waiting import WAIT_TIMEOUT_S


class Process:
    """A job process with a lease, whose store thread is busy until `may_commit` is set."""

    def __init__(self, location: str) -> None:
        self.store_thread = StoreThread(Store(location))
        self.expired = asyncio.Event()
        self.lease = Lease(self.store_thread, self.expired.set)
        self.may_commit = threading.Event()

    def occupy(self) -> asyncio.Task[None]:
        def work(store: Store) -> None:
            store.claim_running()
            while not self.may_commit.wait(0.05):  # an idle transaction would be aborted
                store.next_due()

        return asyncio.create_task(self.store_thread.run(work))


@pytest.fixture
def location(postgres: Postgres) -> str:
    return postgres.schema()


@pytest.fixture
async def process(location: str, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Process]:
    monkeypatch.setattr(lease_module, "LEASE_RENEWAL_INTERVAL_S", 0.02)
    started = Process(location)
    renewal = asyncio.create_task(started.lease.keep())
    yield started
    started.may_commit.set()
    renewal.cancel()
    started.store_thread.store.close()


def lease_end(store: Store) -> float:
    with store.transaction() as connection:
        return connection.exec_driver_sql("SELECT max(leased_until) FROM runners").scalar()


async def test_a_busy_store_does_not_delay_renewals(process: Process, location: str) -> None:
    term = await process.lease.wait_until_held()
    ids = await process.store_thread.run(lambda store: store.add([NewJob("add")], 1.0))
    await process.store_thread.run(lambda store: store.begin(ids, 1.0, {}))
    busy = process.occupy()
    other, ends = Store(location), set()
    async with asyncio.timeout(WAIT_TIMEOUT_S):
        while len(ends) < 5:
            await asyncio.sleep(0.02)
            ends.add(lease_end(other))
    assert not busy.done()
    assert process.lease.is_current(term)
    assert other.claim_running() == {}
    other.close()


async def test_a_process_whose_transaction_hangs_releases_its_lease_until_it_recovers(
    process: Process, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lease_module, "MAX_STALL_S", 0.1)
    monkeypatch.setattr(lease_module, "LOCAL_LEASE_TTL_S", 0.5)
    term = await process.lease.wait_until_held()
    busy = process.occupy()
    await asyncio.wait_for(process.expired.wait(), WAIT_TIMEOUT_S)
    assert not process.lease.is_current(term)

    process.may_commit.set()
    await busy
    assert await asyncio.wait_for(process.lease.wait_until_held(), WAIT_TIMEOUT_S) > term
    assert not process.lease.is_current(term), "other processes may have taken over in the gap"


async def test_a_renewal_after_a_stall_of_the_event_loop_begins_a_new_term(monkeypatch) -> None:
    """The renewal's result may be handled before the overdue timer."""
    monkeypatch.setattr(lease_module, "LOCAL_LEASE_TTL_S", 0.01)
    expired = asyncio.Event()
    lease = Lease(SimpleNamespace(store=SimpleNamespace(is_shared=True)), expired.set)
    lease._extend(time.monotonic())
    time.sleep(0.02)
    monkeypatch.setattr(lease_module, "LOCAL_LEASE_TTL_S", 60.0)
    lease._extend(time.monotonic())
    assert expired.is_set()
    assert await lease.wait_until_held() == 2
