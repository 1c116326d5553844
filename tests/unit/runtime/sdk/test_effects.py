"""Funker's own effects outside of steps, with the real journal and a replay after each step."""

from __future__ import annotations

import asyncio
import contextlib
import io
import itertools
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest

import funker
import funker.testing
from funker.client import early_effects


async def call_with_a_client():
    async with funker.aio.Client() as client:
        return await client.call("roll", die=1)


WAYS = {
    "call": lambda: funker.call("roll", die=1),
    "function": lambda: funker.function("roll")(b"bytes"),
    "upload": lambda: funker.function("roll")(io.BytesIO(b"a file")),
    "map": lambda: [*funker.function("roll").map([{}] * 5, concurrency=2)],
    "aio.call": lambda: asyncio.run(funker.aio.call("roll", die=1)),
    "aio.Client": lambda: asyncio.run(call_with_a_client()),
    "submit": lambda: funker.submit("roll", die=1).id,
    "later": lambda: funker.function("roll").later(delay=9).submit(die=1).id,
    "result": lambda: funker.submit("roll", die=1).result(),
    "await": lambda: asyncio.run(asyncio.wait_for(funker.submit("roll", die=1), 9)),
    "File": lambda: funker.call("roll", die=funker.File(b"a file")),
    "publish": lambda: funker.publish("dice.rolled", {"die": 1}),
    "signal": lambda: funker.Job("other").signal("approved", True),
    "cancel": lambda: funker.Job("other").cancel(),
}


@contextlib.contextmanager
def dice():
    """Replace `roll` with a function that never returns the same value twice."""
    numbers = itertools.count()

    def roll(*_, **__):
        return Decimal(next(numbers))

    with funker.testing.functions(roll=roll) as calls:
        yield calls.sent


def totals(sent):
    return Counter({name: len(items) for name, items in vars(sent).items()})


def replay_twice():
    funker.sleep("1d", name="first")
    funker.sleep("1d", name="second")


@pytest.mark.parametrize("way", WAYS)
def test_an_effect_happens_once_before_between_and_after_waits(way):
    with dice() as expected:
        for _ in range(4):
            WAYS[way]()
    seen = []

    def handle():
        results = [WAYS[way](), WAYS[way]()]
        seen.append(results)
        funker.sleep("1d")
        results.append(WAYS[way]())
        replay_twice()
        results.append(WAYS[way]())

    with dice() as sent:
        run = funker.testing.job(handle)
    assert totals(sent) == totals(expected)
    assert len(seen) >= 4
    assert all(results == seen[-1][: len(results)] for results in seen)
    assert [*run.steps] == ["sleep", "first", "second"]


def test_the_ways_cover_the_public_functions_of_the_client():
    sending = {name for name in funker.__all__ if "client" in funker._MODULES.get(name, "")}
    # The jobs of a workflow's group are its children, and not effects.
    assert sending - {*WAYS} == {"Function", "Group", "Job", "stream"}


@pytest.mark.parametrize("is_early", [True, False])
@pytest.mark.parametrize(
    "failure",
    [
        funker.FunctionTimeout("too slow", function="pay"),
        funker.CallerError("declined", status=402),
        lambda: funker.Response({"error": "down"}, status=503),
    ],
)
def test_each_replay_gets_the_same_error(failure, is_early):
    errors = []

    def handle():
        if not is_early:
            funker.step("begin", int)
        try:
            funker.call("pay")
        except funker.CallError as error:
            body = error.response and error.response.body
            errors.append((type(error), error.message, error.status, repr(body)))
        replay_twice()

    with funker.testing.functions(pay=failure) as calls:
        funker.testing.job(handle, retries=3)
    assert (len(calls), len(set(errors))) == (1, 1)
    assert len(errors) >= 3


def test_concurrent_branches_get_their_own_results():
    def in_threads():
        with ThreadPoolExecutor(3) as pool:
            results = [*pool.map(lambda number: funker.call("double", x=number), range(6))]
        replay_twice()
        return results

    async def in_tasks():
        calls = (funker.aio.call("double", x=number) for number in range(6))
        # The sleep makes the job a workflow while its calls are under way.
        *results, _ = await asyncio.gather(*calls, funker.aio.sleep("1d"))
        await funker.aio.sleep("1d")
        return results

    def around_steps():
        results = []
        for result in funker.function("double").map([{"x": x} for x in range(6)], concurrency=3):
            results.append(funker.step(f"keep {result}", int, result))
            funker.sleep("1d")
        return results

    def double(x):
        time.sleep(0.01 * (6 - x))
        return 2 * x

    for handle in (in_threads, in_tasks, around_steps):
        with funker.testing.functions(double=double) as calls:
            assert funker.testing.job(handle).value == [0, 2, 4, 6, 8, 10]
        assert len(calls) == 6, handle


@pytest.mark.parametrize("is_early", [True, False])
def test_a_call_that_the_handler_has_cancelled_is_not_sent_again(is_early):
    async def handle():
        if not is_early:
            await funker.aio.step("begin", asyncio.sleep, 0)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(funker.aio.call("slow"), 0.3)
        await funker.aio.sleep("1d")

    with funker.testing.functions(slow=lambda: time.sleep(0.6)) as calls:
        funker.testing.job(handle)
    assert len(calls) == 1


def test_the_effects_of_a_step_and_of_its_threads_are_not_recorded():
    def work():
        with ThreadPoolExecutor(2) as pool:
            in_threads = [*pool.map(lambda _: funker.call("large"), range(2))]
        mapped = funker.function("large").map([{}])
        return len([*in_threads, *mapped, *funker.stream("large"), funker.call("large")])

    def handle():
        count = funker.step("work", work)
        replay_twice()
        return count

    with funker.testing.functions(large=lambda: bytes(9 << 20)) as calls:
        assert funker.testing.job(handle).value == len(calls) == 5


def test_an_input_may_hold_a_timestamp():
    def handle():
        first = funker.call("roll", at=time.time())
        funker.sleep("1d")
        funker.publish("dice.rolled", {"at": time.time()})
        second = funker.call("roll", at=time.time())
        replay_twice()
        return [first, second]

    with dice() as sent:
        assert funker.testing.job(handle).value == [0, 1]
    assert (len(sent.calls), len(sent.events)) == (2, 1)


@pytest.mark.parametrize(
    ("first", "later"),
    [
        pytest.param([["a"]], [["b"], ["a"]], id="inserted"),
        pytest.param([["a"], ["b"]], [["b"]], id="removed"),
        pytest.param([["a", "b"]], [["c", "d"]], id="concurrent"),
    ],
)
def test_a_replay_stops_rather_than_guess_whose_result_is_whose(first, later):
    versions = itertools.chain([first], itertools.repeat(later))

    def handle():
        for items in next(versions):
            [*funker.function("roll").map(items)]
        replay_twice()

    with dice() as sent, pytest.raises(funker.FunkerError, match="doesn't have the inputs that"):
        funker.testing.job(handle)
    assert len(sent.calls) == sum(map(len, first))


def stream():
    return [*funker.stream("roll")]


def large_calls():
    return [funker.call("large") for _ in range(2)]


@pytest.mark.parametrize("effect", [stream, large_calls])
@pytest.mark.parametrize("is_early", [True, False])
def test_what_cannot_be_recorded_fails_the_first_run_with_its_line(effect, is_early):
    reached = []

    def handle(is_workflow):
        if is_workflow and not is_early:
            funker.step("begin", int)
        with contextlib.suppress(funker.FunkerError):
            effect()
        if is_workflow:
            funker.step("next", reached.append, True)

    large = bytes(early_effects.MAX_BYTES * 2 // 3)
    with funker.testing.functions(roll=lambda: 1, large=lambda: large):
        funker.testing.job(handle, is_workflow=False)
        line = effect.__code__.co_firstlineno + 1
        with pytest.raises(funker.FunkerError, match=f"test_effects.py:{line}: "):
            funker.testing.job(handle, is_workflow=True)
    assert not reached


def test_a_handler_that_returns_waits_for_its_steps_but_not_for_its_sleeps():
    done = []

    def mail(name):
        time.sleep(0.1)
        done.append(name)

    async def two_steps():
        await funker.aio.step("first", asyncio.to_thread, mail, "first")
        await funker.aio.step("second", asyncio.to_thread, mail, "second")
        await funker.aio.sleep("1d")
        await funker.aio.step("never", asyncio.to_thread, mail, "never")

    async def in_a_task():
        asyncio.create_task(two_steps())  # noqa: RUF006

    def in_a_thread():
        has_begun = threading.Event()
        work = lambda: (has_begun.set(), mail("thread"))  # noqa: E731
        threading.Thread(target=funker.step, args=("thread", work)).start()
        has_begun.wait()

    assert [*funker.testing.job(in_a_task).steps] == ["first", "second"]
    assert [*funker.testing.job(in_a_thread).steps] == ["thread"]
    assert done == ["first", "second", "thread"]
