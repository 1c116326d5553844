"""Admission control: many concurrent async calls don't starve other tasks on the event loop."""

from __future__ import annotations

import asyncio

import pytest

from funker.client.transport.admission import (
    MAX_CALLS_PER_ITERATION,
    deduct_wait,
    wait_for_admission,
)
from funker.protocol.errors import DeadlineExceeded
from funker.protocol.messages import Call


async def test_many_concurrent_calls_leave_time_for_other_tasks() -> None:
    admitted = 0
    max_per_iteration = 0

    async def begin() -> None:
        nonlocal admitted
        await wait_for_admission()
        admitted += 1

    tasks = [asyncio.create_task(begin()) for _ in range(100 * MAX_CALLS_PER_ITERATION)]
    tasks[-1].cancel()
    while not all(task.done() for task in tasks):
        before = admitted
        await asyncio.sleep(0)
        max_per_iteration = max(max_per_iteration, admitted - before)
    assert admitted == len(tasks) - 1
    assert max_per_iteration <= 2 * MAX_CALLS_PER_ITERATION


async def test_sequential_calls_don_t_wait() -> None:
    loop = asyncio.get_running_loop()
    for _ in range(10 * MAX_CALLS_PER_ITERATION):
        next_pass = asyncio.Event()
        loop.call_soon(next_pass.set)
        await wait_for_admission()
        assert not next_pass.is_set()
        await asyncio.sleep(0)


def test_each_event_loop_has_its_own_queue() -> None:
    async def many() -> None:
        await asyncio.gather(*(wait_for_admission() for _ in range(3 * MAX_CALLS_PER_ITERATION)))

    for _ in range(2):
        asyncio.run(many())


def test_the_deadline_includes_the_wait():
    call = Call(id="1", function="add", deadline_ms=6000)
    assert deduct_wait(call, 1.5).deadline_ms == 4500
    with pytest.raises(DeadlineExceeded, match="behind other calls") as caught:
        deduct_wait(call, 6.0)
    assert caught.value.retry_safe
