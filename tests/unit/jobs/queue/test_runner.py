"""Choosing due jobs, and running them while their state changes."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterable

import pytest

from funker.jobs.queue import runner as runner_module
from funker.jobs.queue.runner import MAX_IN_FLIGHT_BYTES, MAX_PER_FUNCTION, Runner, choose
from funker.jobs.queue.store import DueJob, NewJob, State, Store
from funker.jobs.queue.store_thread import StoreThread
from funker.protocol.messages import Call, Error, Result
from tests.waiting import PATIENCE


class Router:
    """Replaces the connection to the router. `answer` returns the outcome of a call."""

    is_closed = False
    routers = {"0e" * 16: 1}  # noqa: RUF012

    def __init__(self, answer: Callable[[Call], Awaitable[Result | Error]]) -> None:
        self._answer = answer

    async def run_routed(self, call: Call, *, waits: bool) -> Result | Error:  # noqa: ARG002
        return await self._answer(call)

    def settle(self, id: str) -> None:
        pass

    def noted(self, routers: Iterable[str]) -> None:
        pass


def test_no_function_exceeds_its_share_of_calls() -> None:
    due = [DueJob(str(n), "add", 1) for n in range(MAX_PER_FUNCTION)] + [DueJob("mail", "mail", 1)]
    assert choose(due, {"add": MAX_PER_FUNCTION - 2}, 0) == ["0", "1", "mail"]


def test_jobs_of_a_stopped_function_hold_up_no_other_function() -> None:
    due = [DueJob(str(n), "shut", MAX_IN_FLIGHT_BYTES // 4) for n in range(9)] + [
        DueJob("mail", "mail", 1)
    ]
    assert choose(due, {}, 0, {"shut"}) == ["0", "mail"]
    assert choose(due, {"shut": 1}, MAX_IN_FLIGHT_BYTES // 4, {"shut"}) == ["mail"]


def test_large_bodies_take_turns() -> None:
    due = [DueJob("a", "add", MAX_IN_FLIGHT_BYTES + 1), DueJob("b", "add", 1)]
    assert choose(due, {}, 0) == ["a"]
    assert choose(due, {}, 1) == []


async def test_a_job_cancelled_during_its_failure_is_not_retried(store: Store) -> None:
    async def fail(call: Call) -> Error:
        await store_thread.run(lambda store: store.cancel(id, 2.0))
        return Error(code="function_error", message="oh")

    store_thread = StoreThread(store)
    (id,) = store.add([NewJob("add", retries=5)], 1.0)
    runner = Runner(store_thread, Router(fail))  # type: ignore[arg-type]
    with runner.watch_completion(id) as end:
        running = asyncio.create_task(runner.run())
        await asyncio.wait_for(end, PATIENCE)
    running.cancel()
    (job,) = await store_thread.run(Store.ls)
    assert (job.state, job.attempt) == (State.CANCELLED, 1)


async def test_the_current_router_is_recorded_for_jobs_taken_over_from_another_process(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def answer(call: Call) -> Result:
        (job,) = await store_thread.run(lambda store: store.running(ids[-1:]))
        noted.append(json.loads(job.routers))
        return Result(id=call.id)

    def take(store: Store) -> list[str]:
        other = store.add([NewJob("add")], 1.0)
        store.begin(other, 1.0, {"1e" * 16: 1})
        return other

    monkeypatch.setattr(runner_module, "RECONCILE_INTERVAL_S", 0.05)
    monkeypatch.setattr(runner_module, "FAILOVER_DELAY_S", 0.2)
    store_thread, noted = StoreThread(store), []
    runner = Runner(store_thread, Router(answer))  # type: ignore[arg-type]
    ids = store.add([NewJob("add")], 1.0)
    running = asyncio.create_task(runner.run())
    for _ in range(2):
        with runner.watch_completion(ids[-1]) as end:
            await asyncio.wait_for(end, PATIENCE)
        # As if the previous process and its router had disappeared.
        ids += await store_thread.run(take)
    running.cancel()
    assert [*map(set, noted)] == [{"0e" * 16}, {"0e" * 16, "1e" * 16}]


async def test_a_busy_runner_does_not_poll_for_jobs(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def take_long(call: Call) -> Result:
        runs.set()
        await asyncio.Event().wait()
        raise AssertionError

    monkeypatch.setattr(runner_module, "MAX_CALLS", 1)
    runs, looks = asyncio.Event(), 0
    store_thread = StoreThread(store)
    run = store_thread.run

    async def counted(work: Callable[[Store], object]) -> object:
        nonlocal looks
        looks += 1
        return await run(work)

    runner = Runner(store_thread, Router(take_long))  # type: ignore[arg-type]
    now = time.time()
    await run(lambda store: store.add([NewJob("add"), NewJob("add", due_at=now + 1)], now))
    running = asyncio.create_task(runner.run())
    await asyncio.wait_for(runs.wait(), PATIENCE)
    monkeypatch.setattr(store_thread, "run", counted)
    await asyncio.sleep(now + 1.5 - time.time())
    running.cancel()
    assert looks < 5
