"""Prefetching between a real router and a real replica."""

from __future__ import annotations

import asyncio

import funker

CALLS, FATAL_CALL = 200, 100
#: Records each run. One call kills the replica's main process.
WORK = f"""
    import os

    def handle(n, replica):
        with open("../ledger", "a") as ledger:
            ledger.write(f"{{n}}\\n")
        if n == {FATAL_CALL}:
            os.kill(replica, 9)
            os._exit(1)
        return n
"""


def test_calls_that_wait_in_a_killed_replica_are_lost_and_never_repeated(pool, hub, tmp_path):
    hub.start()
    (served,) = pool(code=WORK, FUNKER_ISOLATION="none")
    replica = served.front

    async def main():
        async with funker.aio.Client() as client:
            calls = [client.call("work", n=n, replica=replica) for n in range(CALLS)]
            return await asyncio.gather(*calls, return_exceptions=True)

    outcomes = asyncio.run(main())

    runs = [int(line) for line in (tmp_path / "ledger").read_text().split()]
    lost = {n for n, outcome in enumerate(outcomes) if isinstance(outcome, funker.ReplicaLost)}
    assert len(runs) == len(set(runs))
    assert [each for n, each in enumerate(outcomes) if each != n and n not in lost] == []
    assert FATAL_CALL in lost
    assert len(lost) <= 17
    # Without prefetching, a replica with one slot has only the call that it runs.
    assert lost - set(runs)


#: Pauses the replica's main process during one call, so that it sees the call's result and the
#: death of the starter at the same time.
KILLS_STARTER = f"""
    import ctypes, os, signal, threading, time

    def kill_starter(replica):
        time.sleep(0.1)
        os.kill(os.getppid(), signal.SIGKILL)
        time.sleep(0.1)
        os.kill(replica, signal.SIGCONT)

    def handle(n, replica):
        if n == {FATAL_CALL}:
            ctypes.CDLL(None).prctl(1, 0)  # PR_SET_PDEATHSIG: outlive the starter
            time.sleep(0.01)  # the next calls arrive
            os.kill(replica, signal.SIGSTOP)
            threading.Thread(target=kill_starter, args=(replica,)).start()
        return n
"""


def test_waiting_calls_move_to_another_replica_if_the_starter_dies_between_calls(pool, hub):
    hub.start()
    (served,) = pool(code=KILLS_STARTER, FUNKER_ISOLATION="none")

    async def main():
        async with funker.aio.Client() as client:
            calls = [client.call("work", n=n, replica=served.front) for n in range(CALLS)]
            return await asyncio.gather(*calls)

    assert asyncio.run(main()) == [*range(CALLS)]
    assert served.next_exit().status == 1
