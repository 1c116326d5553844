"""Direct calls to a pool of replicas, some of which are lost."""

from __future__ import annotations

import asyncio
import collections
import os
import re
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

import funker
from funker.client.transport import direct
from tests.integration.conftest import call_while_signalling
from tests.waiting import result_of

HANDLER = """
    import os, time
    from reporting import report

    def handle(n, wait_for="", seconds=0, error=None):
        with open("../ledger", "a") as ledger:
            ledger.write(f"{n}\\n")
        report(os.getpid())
        time.sleep(seconds)
        while wait_for and not os.path.exists("../" + wait_for):
            time.sleep(0.01)
        if error:
            raise ValueError(error)
        return [n, os.getpid()]
"""


@pytest.fixture
def start_replicas(start_replica, monkeypatch):
    """Start replicas with a common name: start_replicas(4)."""

    def start(number, code=HANDLER):
        replicas = [start_replica(code, name="enter") for _ in range(number)]
        addresses = tuple(replica.address for replica in replicas)
        known = {"enter": addresses, **{address: (address,) for address in addresses}}
        monkeypatch.setattr(direct, "_addresses", lambda name: known.get(name, ()))
        return replicas

    return start


def run_counts(replicas):
    text = (replicas[0].directory.parent / "ledger").read_text()
    return collections.Counter(int(line) for line in text.split())


#: Calls of each caller.
CALLS_PER_CALLER = 3


def open_gate(replicas, name):
    (replicas[0].directory.parent / name).touch()


def test_each_call_of_sixteen_callers_on_four_replicas_runs_once(start_replicas):
    replicas = start_replicas(4)
    function = funker.function("enter", deadline=90)

    def calls(caller):
        return [
            function(n=n) for n in range(caller * CALLS_PER_CALLER, (caller + 1) * CALLS_PER_CALLER)
        ]

    with ThreadPoolExecutor(16) as threads:
        results = [result for some in threads.map(calls, range(16)) for result in some]
    assert [n for n, _ in results] == list(range(16 * CALLS_PER_CALLER))
    assert len({pid for _, pid in results}) == 16 * CALLS_PER_CALLER
    assert run_counts(replicas) == collections.Counter(range(16 * CALLS_PER_CALLER))


def test_replicas_that_stop_lose_no_call(start_replicas):
    replicas = start_replicas(4)
    function = funker.function("enter", deadline=90)
    results = call_while_signalling(replicas, signal.SIGTERM, lambda n: function(n=n))
    assert [n for n, _ in results] == list(range(40))
    assert run_counts(replicas) == collections.Counter(range(40))


def test_idempotent_calls_survive_replicas_that_are_killed(start_replicas):
    replicas = start_replicas(4)
    function = funker.function("enter", deadline=90, idempotent=True)
    results = call_while_signalling(replicas, signal.SIGKILL, lambda n: function(n=n, seconds=0.05))
    assert [n for n, _ in results] == list(range(40))
    assert set(run_counts(replicas)) == set(range(40))


@pytest.mark.parametrize("replaced", [True, False])
def test_a_replica_killed_during_a_call_is_reported_as_lost(start_replicas, reports, replaced):
    replicas = start_replicas(1)
    replica = replicas[0]
    with ThreadPoolExecutor() as threads:
        calling = threads.submit(replica, n=1, wait_for="go")
        reports.wait()
        if not replaced:
            replica.restarts = False
        os.kill(replica.main_pid, signal.SIGKILL)
        with pytest.raises(funker.ReplicaLost, match="may have run") as caught:
            calling.result()
    # The closed connection ends the call. A silent replica would have "no heartbeat".
    assert re.search("stopped responding|another replica has its address", str(caught.value))
    assert not caught.value.retry_safe
    assert replica.next_exit().status == -signal.SIGKILL
    assert run_counts(replicas) == {1: 1}
    open_gate(replicas, "go")
    if replaced:
        assert replica(n=2)[0] == 2


def test_an_idempotent_call_is_retried_on_another_replica_after_a_kill(start_replicas, reports):
    replicas = start_replicas(2)
    function = funker.function("enter", deadline=30, idempotent=True)
    with ThreadPoolExecutor() as threads:
        calling = threads.submit(function, n=1, wait_for="go")
        worker = int(reports.wait())
        (main_pid,) = [r.main_pid for r in replicas if r.has_worker(worker)]
        os.kill(main_pid, signal.SIGKILL)
        assert int(reports.wait()) != worker
        open_gate(replicas, "go")
        assert calling.result()[0] == 1
    assert run_counts(replicas) == {1: 2}


def test_a_call_waits_for_a_busy_pool_until_the_deadline(start_replicas, reports):
    replicas = start_replicas(1)
    function = funker.function("enter")
    with ThreadPoolExecutor() as threads:
        first = threads.submit(function, n=1, wait_for="go")
        reports.wait()
        with pytest.raises(funker.DeadlineExceeded, match="its replicas: busy") as caught:
            funker.function("enter", deadline=5)(n=2)
        assert caught.value.retry_safe
        third = threads.submit(function, n=3)
        open_gate(replicas, "go")
        assert [first.result()[0], third.result()[0]] == [1, 3]
    assert run_counts(replicas) == {1: 1, 3: 1}


def test_a_name_that_fits_two_functions_is_ambiguous(start_replica, connect_peer, monkeypatch):
    code = "def handle(): return 'answered'"
    replicas = [start_replica(code, name=name) for name in ("shop_add", "math_add")]
    for replica in replicas:
        connect_peer(replica).wait_for_state("idle")
    addresses = tuple(replica.address for replica in replicas)
    monkeypatch.setattr(direct, "_addresses", lambda _: addresses)
    with pytest.raises(funker.AmbiguousFunction, match="'add' may be math_add or shop_add"):
        funker.call("add")
    assert funker.call("shop_add") == "answered"


def test_an_unknown_name_is_reported_by_the_deadline(start_replicas):
    start_replicas(1)
    with pytest.raises(funker.FunctionNotFound, match="no function 'exit' on this network"):
        result_of(funker.function("exit", deadline=0.4))


def test_another_function_at_the_address_is_never_called(start_replicas):
    replicas = start_replicas(1)
    with pytest.raises(funker.FunctionNotFound, match="is a replica of 'enter', not of 'other'"):
        funker.function("other", address=replicas[0].address)(n=1)
    assert not (replicas[0].directory.parent / "ledger").exists()


async def test_coroutines_can_call_concurrently(start_replicas):
    start_replicas(3)
    function = funker.function("enter", deadline=30)
    results = await asyncio.gather(*(function.aio(n=n) for n in range(6)))
    assert [n for n, _ in results] == list(range(6))
    with pytest.raises(funker.FunctionError, match="ValueError: on purpose"):
        await function.aio(n=0, error="on purpose")


async def test_a_cancelled_coroutine_stops_the_handler(start_replicas, reports, is_gone):
    (replica,) = start_replicas(1)
    calling = asyncio.create_task(funker.function("enter").aio(n=1, wait_for="never"))
    worker = int(await asyncio.to_thread(reports.wait))
    calling.cancel()
    with pytest.raises(asyncio.CancelledError):
        await calling
    assert await asyncio.to_thread(is_gone, worker)
    assert (await asyncio.to_thread(replica.next_exit)).status == 0
    assert (await funker.function("enter").aio(n=2))[0] == 2


async def test_wait_for_can_abandon_a_waiting_call(start_replicas, reports):
    replicas = start_replicas(1)
    function = funker.function("enter")
    first = asyncio.create_task(function.aio(n=1, wait_for="go"))
    await asyncio.to_thread(reports.wait)
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(function.aio(n=2), timeout=0.2)
    open_gate(replicas, "go")
    assert (await first)[0] == 1
    assert (await function.aio(n=3))[0] == 3
    assert set(run_counts(replicas)) == {1, 3}


def test_map_keeps_the_order_of_the_values(start_replicas):
    start_replicas(3)
    values = [{"n": n, "seconds": 0.3 if n == 0 else 0} for n in range(8)]
    function = funker.function("enter", deadline=60)
    assert [n for n, _ in function.map(values, concurrency=3)] == list(range(8))
    assert list(function.map([])) == []


def test_map_raises_the_first_error_in_order_and_cancels_the_rest(start_replicas, reports, is_gone):
    replicas = start_replicas(4)
    values = [
        {"n": 0},
        {"n": 1, "wait_for": "go", "error": "the first"},
        {"n": 2, "wait_for": "never"},
        {"n": 3, "wait_for": "never"},
        {"n": 4},
        {"n": 5},
    ]
    results = funker.function("enter", deadline=60).map(iter(values), concurrency=4)
    assert next(results)[0] == 0
    workers = [int(reports.wait()) for _ in range(4)]
    open_gate(replicas, "go")
    with pytest.raises(funker.FunctionError, match="the first"):
        next(results)
    assert all(is_gone(worker) for worker in workers)
    assert funker.function("enter")(n=6)[0] == 6
    assert run_counts(replicas)[5] == 0


def test_a_forked_child_has_its_own_connections(start_replica, environment):
    replica = start_replica("def handle(n): return n")
    code = """if True:
        import funker, os, warnings

        warnings.filterwarnings("ignore", "This process .* is multi-threaded")  # by ZeroMQ
        echo = funker.function("echo", address=os.environ["ADDRESS"])
        assert echo(n=1) == 1
        child = os.fork()
        assert echo(n=2) == 2
        if not child:
            os._exit(0)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
    """
    subprocess.run(
        [sys.executable, "-W", "error", "-c", code],
        env={**environment, "ADDRESS": replica.address},
        check=True,
        timeout=60,
    )


def test_a_program_that_abandons_a_coroutine_s_call_ends_quietly(start_replicas, environment):
    (replica,) = start_replicas(1)
    code = """if True:
        import asyncio, funker, os

        enter = funker.function("enter", address=os.environ["ADDRESS"])

        async def give_up():
            # Else the loop complains of any step that takes 0.1 s, as some do on a busy machine.
            asyncio.get_running_loop().slow_callback_duration = 60
            try:
                await asyncio.wait_for(enter.aio(n=1, wait_for="never"), timeout=0.5)
            except asyncio.TimeoutError:
                print("gave up")

        asyncio.run(give_up())
    """
    done = subprocess.run(
        [sys.executable, "-X", "dev", "-W", "error", "-c", code],
        env={**environment, "ADDRESS": replica.address},
        capture_output=True,
        check=True,
        timeout=60,
    )
    assert (done.stdout, done.stderr) == (b"gave up\n", b"")
