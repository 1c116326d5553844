"""A suspended run stays suspended, whatever its handler does with `Paused`."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from typing import Any

import pytest

import funker
from funker.testing import job

Pay = Callable[[], None]


def approval(name: str = "legal") -> Any:
    return funker.wait_for(name, within="1d")


def approval_async(name: str = "legal") -> Any:
    return funker.aio.wait_for(name, within="1d")


def pay_async(pay: Pay) -> Any:
    return funker.aio.step("pay", asyncio.to_thread, pay)


def is_late(outcome: object) -> bool:
    return isinstance(outcome, TimeoutError)


def swallowed() -> object:
    """Return the exception of a wait."""
    try:
        return approval()
    except BaseException as error:  # noqa: BLE001
        return error


def pays_after_except(pay: Pay) -> Any:
    return "late" if is_late(swallowed()) else funker.step("pay", pay)


def returns_after_except(_: Pay) -> Any:
    return "late" if is_late(swallowed()) else "approved"


def raises_after_except(_: Pay) -> Any:
    return "late" if is_late(swallowed()) else 1 / 0


def exits_after_except(_: Pay) -> Any:
    return "late" if is_late(swallowed()) else sys.exit(0)


def swallows_twice(pay: Pay) -> Any:
    if is_late(swallowed()):
        return "late"
    with contextlib.suppress(BaseException):
        funker.step("pay", pay)
    return "paid"


def pays_in_finally(pay: Pay) -> Any:
    has_timed_out = False
    try:
        approval()
    except TimeoutError:
        has_timed_out = True
    finally:
        if not has_timed_out:
            funker.step("pay", pay)
    return "late"


def reads_a_future(pay: Pay) -> Any:
    with ThreadPoolExecutor() as pool:
        error = pool.submit(approval).exception()
        return "late" if is_late(error) else pool.submit(funker.step, "pay", pay).result()


async def gathers(pay: Pay) -> Any:
    ends = await asyncio.gather(approval_async(), approval_async("tax"), return_exceptions=True)
    return "late" if any(map(is_late, ends)) else await pay_async(pay)


async def waits_for_a_task(pay: Pay) -> Any:
    (task,), _ = await asyncio.wait([asyncio.create_task(approval_async())])
    return "late" if is_late(task.exception()) else await pay_async(pay)


async def catches_a_group(pay: Pay) -> Any:
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(approval_async())
    except BaseExceptionGroup as errors:
        if errors.subgroup(TimeoutError):
            return "late"
    return await pay_async(pay)


@pytest.mark.parametrize(
    "handler",
    [
        pays_after_except,
        returns_after_except,
        raises_after_except,
        exits_after_except,
        swallows_twice,
        pays_in_finally,
        reads_a_future,
        gathers,
        waits_for_a_task,
        catches_a_group,
    ],
)
def test_a_job_waits_although_its_handler_catches_the_pause(handler: Callable[[Pay], Any]) -> None:
    payments: list[str] = []
    run = job(lambda: handler(lambda: payments.append("paid")))
    assert (run.value, payments) == ("late", [])


def test_a_thread_that_outlives_its_suspended_call_begins_no_step_in_the_next() -> None:
    payments: list[str] = []
    threads: list[threading.Thread] = []
    has_caught, next_call_runs = threading.Event(), threading.Event()

    def branch() -> None:
        swallowed()
        has_caught.set()
        next_call_runs.wait()
        with contextlib.suppress(BaseException):
            funker.step("pay", payments.append, "paid")

    def handle() -> None:
        if not threads:
            threads.append(threading.Thread(target=branch, daemon=True))
            threads[0].start()
            has_caught.wait()
        else:
            next_call_runs.set()
            threads[0].join()

    job(handle)
    assert (next_call_runs.is_set(), payments) == (True, [])


def test_a_pool_that_outlives_a_suspended_call_serves_the_next() -> None:
    with ThreadPoolExecutor(1) as pool:

        def handle() -> Any:
            pool.submit(funker.sleep, "1d").result()
            return pool.submit(funker.step, "pay", lambda: "paid").result()

        assert job(handle).value == "paid"


@pytest.mark.parametrize(
    "result", [object(), float("nan"), bytes(9 * 1024 * 1024)], ids=["object", "nan", "large"]
)
def test_a_handler_cannot_mistake_an_unstorable_result_for_a_failed_step(result: object) -> None:
    effects: list[str] = []

    def handle() -> None:
        try:
            funker.step("charge", lambda: effects.append("charged") or result)
        except Exception:  # noqa: BLE001
            funker.step("charge another card", effects.append, "charged again")

    with pytest.raises(funker.FunctionError, match="the step 'charge' has run, but"):
        job(handle, retries=3)
    assert effects == ["charged"]


def test_an_ordinary_function_works_as_an_async_step() -> None:
    async def handle() -> Any:
        return await funker.aio.step("charge", lambda: "paid")

    assert job(handle).value == "paid"


def test_an_ordinary_function_in_an_async_step_has_its_timeout() -> None:
    released = threading.Event()

    async def handle() -> str:
        try:
            await funker.aio.step(funker.Step("slow", timeout=0.05), released.wait, 20)
        except funker.StepFailed as error:
            return error.exception_type
        finally:
            released.set()
        return "no timeout"

    assert funker.testing.job(handle).value == "TimeoutError"


def test_a_coroutine_in_a_synchronous_step_fails_with_a_hint() -> None:
    with pytest.raises(funker.StepFailed, match=r"await funker\.aio\.step"):
        job(lambda: funker.step("charge", asyncio.sleep, 0))


def test_a_wait_without_a_time_is_refused() -> None:
    with pytest.raises(funker.FunkerError, match="the step 'approved': until"):
        job(lambda: funker.wait_for("approved", within=None))


def test_a_typed_result_is_the_same_in_every_replay() -> None:
    totals = []

    def handle() -> None:
        totals.append(funker.step("total", lambda: {"net": Decimal("9.90")}))
        funker.sleep("1d")

    job(handle)
    assert len(totals) > 1
    assert all(repr(total) == "{'net': Decimal('9.90')}" for total in totals)


def test_a_synchronous_handler_waits_for_one_or_all_of_its_children() -> None:
    def handle() -> Any:
        children = [funker.start_child(f"part {n}", "double", n=n) for n in (1, 2)]
        return [funker.wait_any(children).result(), funker.wait_all(children), funker.job_id()]

    with funker.testing.functions(double=lambda n: 2 * n):
        run = job(handle)
    first, results, id = run.value
    assert (first, results) == (2, [2, 4])
    assert [sent.options["idempotency_key"] for sent in run.sent.jobs] == [
        f"{id}:part {n}" for n in (1, 2)
    ]


def test_a_child_job_may_be_a_workflow_with_children_of_its_own() -> None:
    effects = []

    async def grandchild(number: int) -> int:
        await funker.aio.sleep("1d")
        return 1 // number

    def child(number: int) -> int:
        funker.step("note", effects.append, number)
        funker.step("publish", funker.publish, "part.begun", number)
        return funker.start_child("inner", "grandchild", number=number).result()

    def handle() -> list[object]:
        good, bad = (funker.start_child(f"part {n}", "child", number=n) for n in (1, 0))
        try:
            return [bad.result()]
        except funker.StepFailed as error:
            return [good.result(), "ZeroDivisionError" in str(error)]

    with funker.testing.functions(child=child, grandchild=grandchild):
        run = funker.testing.job(handle)
    assert run.value == [1, True]
    assert effects == [event.data for event in run.sent.events] == [1, 0]


def test_a_step_that_is_renamed_in_a_branch_does_not_run_again() -> None:
    charges: list[int] = []

    async def handle() -> None:
        await asyncio.gather(
            funker.aio.step("reserve", int),
            funker.aio.step(f"charge {len(charges)}", charges.append, 1),
        )
        await funker.aio.sleep("1d")

    with pytest.raises(funker.FunkerError, match=r"'charge 1' is new, but .* done 'charge 0'"):
        job(handle)
    assert charges == [1]
