"""Calls from coroutines, through a real router and without one."""

from __future__ import annotations

import asyncio
import contextlib
import os
from pathlib import Path

import pytest
import uvloop

import funker
from funker.client.transport import event_loop
from tests.limits import NEVER_S
from tests.waiting import SHORT_TIMEOUT_S

GUIDE = Path(__file__).parents[3] / "docs" / "guides" / "calling.md"
WORK = """
    import os, time
    from reporting import report

    def handle(n=0, wait=False):
        if wait:
            report(f"started {n} {os.getpid()}")
        while wait:
            time.sleep(1)
        return n
"""
#: A replica that takes eight calls at a time.
EIGHT_SLOTS = {"code": WORK, "FUNKER_ISOLATION": "process", "FUNKER_SLOTS": "8"}


async def until_free(client, function):
    """Wait until a replica has joined the router."""
    async with asyncio.timeout(SHORT_TIMEOUT_S):
        while True:
            with contextlib.suppress(funker.RouterUnavailable):  # the client is still connecting
                functions = (await client.query("status"))["functions"]
                if functions.get(function, {}).get("free"):
                    return
            await asyncio.sleep(0.01)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_concurrent_calls_of_a_loop_share_one_connection(start_replicas, router, run):
    router.start()
    start_replicas(**EIGHT_SLOTS)

    async def main():
        async with funker.aio.Client() as client:
            await until_free(client, "work")
            results = await asyncio.gather(*(client.call("work", n=n) for n in range(40)))
            assert results == list(range(40))
            assert await client.call(funker.function("work", timeout=SHORT_TIMEOUT_S), n=41) == 41
            assert await client.call("work", {"n": 42}) == 42
            assert (await client.query("status"))["functions"]["work"]["calls"] == 42
        async with asyncio.TaskGroup() as tasks:
            calls = [tasks.create_task(funker.aio.call("work", n=n)) for n in range(8)]
        assert [call.result() for call in calls] == list(range(8))
        assert len(event_loop._transports) == 1

    run(main())
    assert not event_loop._transports


def test_the_guides_example_works(start_replicas, router, capsys):
    router.start()
    start_replicas(name="add", **{**EIGHT_SLOTS, "code": "def handle(x, y): return x + y"})

    async def until_deployed():
        async with funker.aio.Client() as client:
            await until_free(client, "add")

    asyncio.run(until_deployed())
    section = GUIDE.read_text().partition("## From asyncio")[2]
    exec(section.partition("```python\n")[2].partition("```")[0], {})
    assert capsys.readouterr().out == f"3\n{list(range(1, 11))}\n7\n11\n"


def test_a_call_too_large_to_send_fails_alone(start_replicas, router):
    router.start()
    start_replicas(**EIGHT_SLOTS)

    async def main():
        async with funker.aio.Client() as client:
            await until_free(client, "work")
            for too_large in (
                client.call("w" * 70_000),
                client.query("calls", function="w" * 70_000),
            ):
                with pytest.raises(funker.PayloadTooLarge, match="exceeds 65536"):
                    await too_large
                assert await client.call("work", n=1) == 1

    asyncio.run(main())


def test_an_error_is_raised_where_the_call_is_awaited(start_replicas, router):
    router.start()
    start_replicas(code="def handle(): raise ValueError('no')")
    with pytest.raises(funker.FunctionError, match="no"):
        asyncio.run(funker.aio.call("work"))


def test_a_cancelled_task_cancels_its_call_and_no_other(start_replicas, router, reports, is_gone):
    router.start()
    start_replicas(**EIGHT_SLOTS)

    async def main():
        waiting = [asyncio.create_task(funker.aio.call("work", n=n, wait=True)) for n in (1, 2)]
        workers = {}
        for _ in waiting:
            _, n, pid = (await asyncio.to_thread(reports.wait)).split()
            workers[n] = int(pid)
        waiting[0].cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting[0]
        assert await asyncio.to_thread(is_gone, workers["1"])
        assert await funker.aio.call("work", n=3) == 3
        assert not waiting[1].done()
        os.kill(workers["2"], 0)
        return workers["2"]

    assert is_gone(asyncio.run(main()))  # the end of the loop cancels the rest


def test_each_loop_has_a_connection_that_closes_with_it(start_replicas, router):
    router.start()
    start_replicas(**EIGHT_SLOTS)
    assert [asyncio.run(funker.aio.call("work", n=n)) for n in range(3)] == [0, 1, 2]
    assert not event_loop._transports
    left = asyncio.new_event_loop()
    assert left.run_until_complete(funker.aio.call("work", n=3)) == 3
    left.close()  # doesn't end the loop's generators
    assert len(event_loop._transports) == 1

    async def main():
        assert await funker.aio.call("work", n=4) == 4
        assert [loop for loop, _ in event_loop._transports] == [asyncio.get_running_loop()]

    asyncio.run(main())

    async def two():
        both = (asyncio.to_thread(asyncio.run, funker.aio.call("work", n=n)) for n in (5, 6))
        return await asyncio.gather(*both)

    assert asyncio.run(two()) == [5, 6]


def test_without_a_router_calls_go_directly(start_replicas, router, monkeypatch):
    start_replicas(FUNKER_KEY_FILE="")
    monkeypatch.setenv("FUNKER_ROUTER", "direct")
    assert asyncio.run(funker.aio.call("work", n=2)) == 2

    async def own():
        funker.aio.Client()

    with pytest.raises(funker.RouterUnavailable, match="no router is known"):
        asyncio.run(own())


def test_watching_calls_yields_a_record_when_a_call_ends(start_replicas, router, monkeypatch):
    monkeypatch.setattr(event_loop, "LONG_POLL_S", NEVER_S)
    router.start(without=["funker.router.core.long_polls:MAX_LONG_POLL_S"])
    start_replicas(**EIGHT_SLOTS)

    async def main():
        async with funker.aio.Client() as client:
            await until_free(client, "work")
            updates = client.watch("calls", function="work")
            assert await anext(updates) == []
            waiting = asyncio.ensure_future(anext(updates))
            assert await client.call("work", n=1) == 1
            (record,) = await asyncio.wait_for(waiting, SHORT_TIMEOUT_S)
            assert record["outcome"] == "ok"
            await updates.aclose()

    asyncio.run(main())


def test_calls_survive_a_router_restart(start_replicas, router, reports):
    router.start()
    start_replicas(**EIGHT_SLOTS)

    async def main():
        async with funker.aio.Client() as client:
            calls = [asyncio.create_task(client.call("work", n=n)) for n in range(20)]
            router.stop()
            await asyncio.to_thread(router.start)
            assert await asyncio.gather(*calls) == list(range(20))

    asyncio.run(main())


def test_closing_a_connection_ends_its_open_calls(start_replicas, router, reports):
    router.start()
    start_replicas()

    async def main():
        client = funker.aio.Client(router.endpoint)
        waiting = asyncio.create_task(client.call("work", n=1, wait=True))
        await asyncio.to_thread(reports.wait)
        client.close()
        with pytest.raises(funker.RouterUnavailable, match="the connection was closed"):
            await waiting
        with pytest.raises(funker.RouterUnavailable, match="the connection was closed"):
            await client.query("status")

    asyncio.run(main())
