"""Failures with `isolation: none`: each caller sees only the failures of its own call."""

from __future__ import annotations

import json
import os
import secrets
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import funker
from funker.protocol.messages import Busy, Call, Cancel, Error, Result
from tests.waiting import until


def result_or_error(replica, arguments=None, **options):
    """Return the result, or the error's type and message."""
    try:
        return replica.function(**options)(**(arguments or {}))
    except funker.CallError as error:
        return f"{type(error).__name__}: {error.message}"


def sender(caller):
    """Return a function that sends a call without waiting, and returns the id."""
    session = caller.wait_for_state("idle").session

    def send(timeout_ms=None, **arguments):
        body = json.dumps(arguments).encode()
        id = secrets.token_hex(16)
        caller.send(Call(id=id, session=session, function="echo", body=body, timeout_ms=timeout_ms))
        return id

    return send


def test_each_caller_gets_the_result_of_its_own_call(start_unisolated, connect_peer):
    replica = start_unisolated(
        """
    import asyncio, time
    async def handle(n, s=0.0, block=False):
        if block:
            time.sleep(0.38); print("busy"); time.sleep(0.3)
        await asyncio.sleep(s)
        return n
    """,
        FUNKER_SLOTS="4",
        FUNKER_MAX_CALLS="5",
    )
    caller = connect_peer(replica)
    send, sent, begun = sender(caller), {}, time.monotonic()

    def at(when, n, **more):
        time.sleep(max(0, begun + when - time.monotonic()))
        sent[send(n=n, **more)] = n

    # While printing, the process doesn't see the stop requests, and so hangs.
    at(0, 1, s=60, timeout_ms=300)
    at(0, 2, s=60, timeout_ms=400)
    at(0.1, 3, block=True)
    at(0.43, 4)
    at(0.43, 5, s=2)
    time.sleep(0.02)
    os.kill(replica.main_pid, signal.SIGSTOP)  # a busy machine
    time.sleep(0.1)
    os.kill(replica.main_pid, signal.SIGCONT)
    for n in range(10, 14):
        at(1.8, n, s=1.5)
    while sent:
        outcome = caller.receive(Result, Error, Busy)  # busy: one call still has its slot
        number = sent.pop(outcome.id, None)
        assert number is None or not isinstance(outcome, Result) or int(outcome.body) == number


def test_a_call_that_returns_after_it_was_stopped_frees_its_slot(start_unisolated):
    replica = start_unisolated(
        """
    import asyncio
    async def handle(slow=False):
        try:
            await asyncio.sleep(60 if slow else 0)
        except asyncio.CancelledError:
            pass
        return "fine"
    """,
        FUNKER_SLOTS="1",
    )
    assert "FunctionTimeout" in result_or_error(replica, {"slow": True}, timeout=0.3)
    assert result_or_error(replica) == "fine"


def test_output_of_a_forked_process_affects_no_call(start_unisolated, reports):
    replica = start_unisolated(
        """
    import multiprocessing, os, time
    from reporting import report
    def work():
        time.sleep(0.1); print("done"); report("done")
    def handle():
        multiprocessing.get_context("fork").Process(target=work).start()
        return os.getpid()
    """,
        FUNKER_SLOTS="2",
    )
    pid = replica()
    assert reports.wait() == "done"
    assert replica() == pid


def test_output_of_a_thread_after_its_call_affects_no_other_call(start_unisolated, reports):
    replica = start_unisolated("""
    import asyncio, os, time
    from reporting import report
    def work():
        until = time.monotonic() + 0.05
        while time.monotonic() < until:
            print("working")
        report("done")
    async def handle():
        await asyncio.wait([asyncio.create_task(asyncio.to_thread(work))], timeout=0.02)
        return os.getpid()
    """)
    pids = set()
    for _ in range(20):
        pids.add(result_or_error(replica))
        assert reports.wait() == "done"
    assert len(pids) == 1


@pytest.mark.parametrize("slots", ["1", "3"])
def test_a_call_fails_if_no_descriptor_is_left_for_its_body(start_unisolated, slots):
    replica = start_unisolated(
        """
    import os
    kept = []
    def handle(text="", leak=False):
        try:
            while leak:
                kept.append(os.open("/dev/null", os.O_RDONLY))
        except OSError:
            pass
        return len(text)
    """,
        FUNKER_ULIMITS="nofile=64",
        FUNKER_SLOTS=slots,
    )
    replica(leak=True)
    assert "Too many open files" in result_or_error(replica, {"text": "x" * 20_000})


def test_a_process_that_hangs_while_loading_is_killed(start_unisolated):
    replica = start_unisolated(
        """
    import os, time
    from pathlib import Path
    if Path("died").exists():
        Path("died").unlink()
        time.sleep(1000)
    def handle(die=False):
        if die:
            Path("died").touch()
            os.abort()
        return "fine"
    """,
        FUNKER_LOAD_TIMEOUT="1s",
    )
    result_or_error(replica, {"die": True})
    assert result_or_error(replica) == "fine"


def test_a_dead_process_is_given_no_calls(start_unisolated, connect_peer, reports):
    replica = start_unisolated(
        """
    import os, subprocess
    from reporting import report
    def handle(die=False):
        if die:
            for _ in range(20):
                subprocess.Popen(["sleep", "60"], start_new_session=True)
            report(os.getpid())
            os._exit(3)
    """,
        FUNKER_SLOTS="50",
    )
    caller = connect_peer(replica)
    send = sender(caller)
    send(die=True)
    pid = int(reports.wait())
    while Path(f"/proc/{pid}").exists():
        pass
    later = {send() for _ in range(40)}  # while the replica kills the call's processes
    while later:
        outcome = caller.receive(Result, Error)
        if outcome.id in later:
            later.remove(outcome.id)
            assert isinstance(outcome, Result)


def test_a_call_fails_if_no_descriptor_is_left_for_its_result(start_unisolated):
    replica = start_unisolated(
        """
    import os
    kept = []
    def handle():
        try:
            while True:
                kept.append(os.open("/dev/null", os.O_RDONLY))
        except OSError:
            return "x" * 20_000
    """,
        FUNKER_SLOTS="2",
        FUNKER_ULIMITS="nofile=64",
    )
    assert "Too many open files" in result_or_error(replica)


def test_a_call_that_is_cancelled_at_once_stops(start_unisolated, connect_peer):
    replica = start_unisolated(
        """
    def handle():
        while True: pass
    """,
        FUNKER_SLOTS="2",
    )
    caller = connect_peer(replica)
    caller.send(Cancel(id=caller.call().id))
    time.sleep(1.5)  # longer than a stopped call may continue
    assert "told to stop" not in replica.stderr()


@pytest.mark.parametrize("how", ["cancels", "disconnects"])
def test_a_direct_caller_that_leaves_causes_no_second_load(
    start_unisolated, connect_peer, reports, how
):
    replica = start_unisolated("""
    import os
    from reporting import report
    def handle(seconds=0):
        report(os.getpid())
        os.system(f"sleep {seconds}")  # can't be interrupted
        return os.getpid()
    """)
    caller = connect_peer(replica)
    id = sender(caller)(seconds=5)
    pid = int(reports.wait())
    if how == "cancels":
        caller.send(Cancel(id=id))
        assert caller.receive(Error).code == "cancelled"
    else:
        caller.close()
    assert replica() == pid


def test_a_module_may_wrap_stdout(start_unisolated):
    replica = start_unisolated("""
    import io, sys
    sys.stdout = io.TextIOWrapper(sys.stdout.buffer, encoding="utf-8")
    async def handle():
        print("hello")
    """)
    assert result_or_error(replica) is None


def test_calls_fail_when_the_worker_s_parent_is_killed(start_unisolated, reports):
    replica = start_unisolated(
        """
    import time
    from reporting import report
    def handle():
        report("here"); time.sleep(60)
    """,
    )
    with ThreadPoolExecutor(1) as thread:
        outcome = thread.submit(result_or_error, replica)
        reports.wait()
        os.kill(replica.worker_pid, signal.SIGKILL)
        assert "FunctionCrashed" in outcome.result()


def test_a_task_that_a_handler_has_cancelled_is_an_error(start_unisolated):
    replica = start_unisolated("""
    import asyncio
    async def handle():
        task = asyncio.create_task(asyncio.sleep(9))
        task.cancel()
        await task
    """)
    assert "FunctionError" in result_or_error(replica)


def test_the_error_of_an_unstoppable_call_has_its_output(start_unisolated):
    replica = start_unisolated("""
    import time
    def handle():
        print("so far")
        try:
            time.sleep(60)
        except BaseException:
            time.sleep(0.5)
    """)
    with pytest.raises(funker.FunctionTimeout) as caught:
        replica.function(timeout=0.3)()
    assert caught.value.output_tail == "so far\n"


@pytest.mark.parametrize(("prefix", "slots"), [("async ", "100"), ("", "8"), ("", "1")])
def test_a_crash_shows_no_output_of_an_earlier_calls_subprocess(start_unisolated, prefix, slots):
    code = f"""
        import os, subprocess

        {prefix}def handle(text, crash=False):
            subprocess.run(["echo", text])
            if crash:
                os._exit(3)
    """
    replica = start_unisolated(code, FUNKER_SLOTS=slots)
    replica(text="another caller's secret")
    until(lambda: "secret" in replica.stdout())

    with pytest.raises(funker.FunctionCrashed) as caught:
        replica(text="own output", crash=True)

    assert caught.value.output_tail == "own output\n"
