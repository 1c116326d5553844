"""Prefetching between a real router and a real replica."""

from __future__ import annotations

import asyncio

import pytest

import funker
from tests.limits import without_limits
from tests.waiting import WAIT_TIMEOUT_S

CALLS = 40
#: Records each run. The first two calls wait for the test, and the second then runs `fail`.
WORK = """
import os, time

def handle(n, replica):
    with open("../ledger", "a") as ledger:
        ledger.write(f"{n}\\n")
    while n < 2 and not os.path.exists(f"../go-{n}"):
        time.sleep(0.01)
    if n == 1:
        fail(replica)
    return n
"""
KILLS_REPLICA = """
def fail(replica):
    os.kill(replica, 9)
    os._exit(1)
"""
#: Pauses the replica's main process, so that it sees the call's result and the death of the
#: starter at the same time.
KILLS_STARTER = """
import ctypes, signal, sys

def fail(replica):
    def kill_starter_after_result(frame, event, _):
        if event == "call" and frame.f_code.co_name == "receive":  # waits for the next call
            sys.setprofile(None)
            starter = os.getppid()
            os.kill(starter, signal.SIGKILL)
            while os.getppid() == starter:
                time.sleep(0.01)
            os.kill(replica, signal.SIGCONT)

    ctypes.CDLL(None).prctl(1, 0)  # PR_SET_PDEATHSIG: outlive the starter
    os.kill(replica, signal.SIGSTOP)
    sys.setprofile(kill_starter_after_result)
"""


@pytest.fixture
def fail_with_prefetched_calls(start_replicas, router, tmp_path):
    """Run `fail` of this code in call 1, while the replica has prefetched all that it may.

    Returns the replica, the outcomes of all calls, and the calls that have run.
    """
    run_log = tmp_path / "ledger"
    run_log.touch()

    def runs():
        return [int(line) for line in run_log.read_text().split()]

    async def queued(client):
        return (await client.query("status"))["functions"]["work"]["queued"]

    async def call_all(main_pid):
        async with funker.aio.Client() as client, asyncio.timeout(WAIT_TIMEOUT_S):
            calls = [client.call("work", n=n, replica=main_pid) for n in range(CALLS)]
            outcomes = asyncio.gather(*calls, return_exceptions=True)
            for n in (0, 1):
                while n not in runs() or await queued(client) != CALLS - n - 1:
                    await asyncio.sleep(0.01)
                (tmp_path / f"go-{n}").touch()
            return await outcomes

    def run(code):
        # With these limits, a busy machine would decide how many calls are prefetched.
        router.start(without=["funker.router.core.scheduling.prefetch:PREFETCH_WINDOW_S"])
        command = without_limits("funker_runtime", "funker_runtime.replica:MAX_WAIT_S")
        (replica,) = start_replicas(code=WORK + code, command=command, FUNKER_ISOLATION="none")
        return replica, asyncio.run(call_all(replica.main_pid)), runs()

    return run


def test_calls_that_wait_in_a_killed_replica_are_lost_and_never_repeated(
    fail_with_prefetched_calls,
):
    _, outcomes, runs = fail_with_prefetched_calls(KILLS_REPLICA)

    lost = range(1, 18)  # the running call, and 16 prefetched ones
    others = [n for n in range(CALLS) if n not in lost]
    assert {type(outcomes[n]) for n in lost} == {funker.ReplicaLost}
    assert [outcomes[n] for n in others] == others
    assert sorted(runs) == sorted([1, *others])


def test_waiting_calls_move_to_another_replica_if_the_worker_s_parent_dies_between_calls(
    fail_with_prefetched_calls,
):
    replica, outcomes, runs = fail_with_prefetched_calls(KILLS_STARTER)

    assert outcomes == sorted(runs) == [*range(CALLS)]
    assert replica.next_exit().status == 1
