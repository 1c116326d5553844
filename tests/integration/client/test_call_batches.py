"""Batches between a real replica's main process and its worker, made of prefetched calls."""

from __future__ import annotations

import asyncio
import json

import pytest

import funker
from tests.limits import without_limits
from tests.waiting import WAIT_TIMEOUT_S, until

CALLS = 12
#: The call in the middle of the batch that does something special.
SPECIAL = 5
#: The first two calls wait until the others are queued. These then form a batch.
WORK = """
import os, signal, subprocess, sys, threading, time

def handle(n, replica, code):
    with open("../ledger", "a") as ledger:
        ledger.write(f"{n} {os.environ['FUNKER_CALL_ID']}\\n")
    while n < 2 and not os.path.exists(f"../go-{n}"):
        time.sleep(0.01)
    scope = {**globals(), "n": n, "replica": replica, "result": n}
    exec(code, scope)
    return scope["result"]
"""
#: Lets the worker get ahead of the main process, which continues at the given call.
STOP_MAIN = "if n == 2: os.kill(replica, signal.SIGSTOP)\n"
CONTINUE_MAIN = "os.kill(replica, signal.SIGCONT)"


@pytest.fixture
def run_batch(start_replicas, router, tmp_path):
    """Run this code in each call. Return the replica, the outcomes, and each run's call id."""
    run_log = tmp_path / "ledger"
    run_log.touch()

    def runs():
        return [(int(n), id) for n, id in map(str.split, run_log.read_text().splitlines())]

    async def call_all(main_pid, code):
        async with funker.aio.Client() as client, asyncio.timeout(WAIT_TIMEOUT_S):
            calls = [client.call("work", n=n, replica=main_pid, code=code) for n in range(CALLS)]
            outcomes = asyncio.gather(*calls, return_exceptions=True)
            for n in (0, 1):
                while (
                    len(runs()) <= n
                    or (await client.query("status"))["functions"]["work"]["queued"] < CALLS - n - 1
                ):
                    await asyncio.sleep(0.01)
                await asyncio.sleep(0.1)  # for the prefetched calls to arrive
                (tmp_path / f"go-{n}").touch()
            return await outcomes

    def run(code, *, has_window=False):
        router.start(without=["funker.router.core.scheduling.prefetch:PREFETCH_WINDOW_S"])
        limits = ["funker_runtime.replica:MAX_WAIT_S"]
        if not has_window:
            limits.append("funker_runtime.isolation.call_batch:BATCH_WINDOW_S")
        command = without_limits("funker_runtime", *limits)
        (replica,) = start_replicas(
            code=WORK, command=command, FUNKER_ISOLATION="none", FUNKER_LOG="json"
        )
        outcomes = asyncio.run(call_all(replica.main_pid, code))
        assert [n for n, _ in runs()] == [*range(CALLS)]
        return replica, outcomes, dict(runs())

    return run


def test_a_batch_runs_without_the_main_process(run_batch):
    _, outcomes, _ = run_batch(f"{STOP_MAIN}if n == {CALLS - 1}: {CONTINUE_MAIN}")
    assert outcomes == [*range(CALLS)]


@pytest.mark.parametrize(
    "statement",
    ["print('hello')", "os.write(1, b'hello')", "subprocess.run(['echo', 'hello'])"],
    ids=["print", "an unterminated line", "a subprocess"],
)
def test_output_in_a_batch_belongs_to_its_own_call(run_batch, statement):
    replica, outcomes, ids = run_batch(
        f"{STOP_MAIN}if n == {SPECIAL}: {statement}; {CONTINUE_MAIN}"
    )

    assert outcomes == [*range(CALLS)]
    line = json.loads(until(replica.stdout))
    assert (line["text"], line["call"]) == ("hello", ids[SPECIAL])


@pytest.mark.parametrize(
    ("statement", "error"),
    [("raise ValueError", funker.FunctionError), ("os._exit(3)", funker.FunctionCrashed)],
)
def test_a_failure_in_a_batch_affects_only_its_own_call(run_batch, statement, error):
    _, outcomes, _ = run_batch(f"{STOP_MAIN}if n == {SPECIAL}: {CONTINUE_MAIN}; {statement}")

    assert isinstance(outcomes.pop(SPECIAL), error)
    assert outcomes == [n for n in range(CALLS) if n != SPECIAL]


def test_calls_that_outlast_the_window_of_their_batch_run_once(run_batch):
    _, outcomes, _ = run_batch("time.sleep(0.01)", has_window=True)
    assert outcomes == [*range(CALLS)]


def test_a_call_that_the_worker_skips_after_it_was_marked_as_started_is_sent_again(run_batch):
    # The main process sees each outcome only after the worker has found that it is too late.
    code = (
        "os.kill(replica, signal.SIGSTOP); time.sleep(0.01); "
        "threading.Timer(0.02, os.kill, [replica, signal.SIGCONT]).start()"
    )
    _, outcomes, _ = run_batch(code, has_window=True)
    assert outcomes == [*range(CALLS)]
