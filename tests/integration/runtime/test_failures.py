"""Failures of Python handlers reach the caller as the right error, and the next call succeeds.

`tests/conformance/test_failures.py` has the failures that all runtimes share.
"""

from __future__ import annotations

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import funker

HANDLER = """
    import os, signal, subprocess, sys, threading, time
    from reporting import report

    class Custom(Exception):
        pass

    class Unprintable(Exception):
        def __str__(self):
            raise RuntimeError("not even that")

    def recurse(n):
        return recurse(n + 1)

    def handle(do, **kwargs):
        print("about to", do)
        return globals()[do](**kwargs)

    def add(x, y):
        return x + y

    def raise_custom():
        try:
            1 / 0
        except ZeroDivisionError as error:
            raise Custom("no such luck: ä \\ud800") from error

    def refuse():
        import funker
        raise funker.CallerError("no such order", status=404)

    def raise_unprintable():
        raise Unprintable

    def raise_huge():
        raise ValueError("x" * 10_000_000)

    def raise_keyboard_interrupt():
        raise KeyboardInterrupt

    def segfault():
        os.kill(os.getpid(), signal.SIGSEGV)

    def exit(code):
        sys.exit(code)

    def exit_hard():
        os._exit(7)

    def sleep():
        time.sleep(3600)

    def report_and_sleep():
        report("sleeping")
        sleep()

    def ignore_everything():
        for number in set(signal.Signals) - {signal.SIGKILL, signal.SIGSTOP}:
            signal.signal(number, signal.SIG_IGN)
        sleep()

    def stop():
        os.kill(os.getpid(), signal.SIGSTOP)

    def leave_children():
        child = subprocess.Popen(["sleep", "3600"])
        pid = os.fork()
        if not pid:
            time.sleep(3600)
        report(child.pid)
        report(pid)
        return "done"

    def leave_children_and_hang():
        leave_children()
        time.sleep(3600)

    def raise_in_thread():
        thread = threading.Thread(target=raise_custom)
        thread.start()
        thread.join()
        return "went on"
"""


@pytest.fixture(scope="module")
def victim(start_module_replica):
    return start_module_replica(HANDLER, name="victim")


@pytest.fixture
def replica(victim):
    """A function that fails on request. The next call must succeed."""
    yield victim
    assert victim.next_exit().status == 0
    assert victim(do="add", x=1, y=2) == 3
    assert victim.next_exit().status == 0


def test_an_exception_comes_with_type_traceback_and_output(replica):
    with pytest.raises(funker.FunctionError) as caught:
        replica(do="raise_custom")
    error = caught.value
    assert error.message == "Custom: no such luck: ä \ud800"
    assert error.exception_type == "Custom"
    assert error.traceback.startswith("ZeroDivisionError") or "1 / 0" in error.traceback
    assert "raise Custom(" in error.traceback
    assert "funker_runtime" not in error.traceback
    assert error.output_tail == "about to raise_custom\n"
    assert (error.function, error.retry_safe) == ("victim", False)
    assert error.replica
    assert "raise Custom(" in replica.stderr()
    assert "about to raise_custom\n" in replica.stdout()


@pytest.mark.parametrize(
    ("do", "message"),
    [("raise_unprintable", "Unprintable"), ("raise_huge", "x" * 100)],
)
def test_exceptions_with_broken_texts_reach_the_caller(replica, do, message):
    with pytest.raises(funker.FunctionError) as caught:
        replica(do=do)
    assert message in caught.value.message
    assert len(caught.value.message) <= 4096
    assert f"in {do}" in caught.value.traceback


def test_wrong_arguments_are_the_function_s_error(replica):
    with pytest.raises(funker.FunctionError, match="TypeError: add\\(\\) missing 1") as caught:
        replica(do="add", x=1)
    assert caught.value.exception_type == "TypeError"


def test_endless_recursion_is_an_exception_like_others(replica):
    with pytest.raises(funker.FunctionError, match="RecursionError"):
        replica(do="recurse", n=0)


def test_an_exception_in_a_thread_is_logged_and_does_not_fail_the_call(replica):
    assert replica(do="raise_in_thread") == "went on"
    assert "raise Custom(" in replica.stderr()


@pytest.mark.parametrize(
    ("do", "keywords", "how"),
    [
        ("segfault", {}, "was killed by SIGSEGV"),
        ("exit", {"code": 3}, "exited with status 3"),
        ("exit", {"code": 0}, "exited with status 0"),
        ("exit", {"code": None}, "exited with status 0"),
        ("exit", {"code": "said before leaving"}, "exited with status 1"),
        ("exit_hard", {}, "exited with status 7"),
        ("raise_keyboard_interrupt", {}, "exited with status 1"),
    ],
)
def test_a_crash_reports_the_signal_and_the_last_output(replica, do, keywords, how):
    with pytest.raises(funker.FunctionCrashed, match=how) as caught:
        replica(do=do, **keywords)
    assert not caught.value.retry_safe
    assert caught.value.output_tail.startswith(f"about to {do}\n")
    if isinstance(keywords.get("code"), str):
        assert "said before leaving" in caught.value.output_tail


@pytest.mark.parametrize("do", ["ignore_everything", "stop"])
def test_a_call_beyond_its_timeout_is_killed(replica, do):
    started = time.monotonic()
    with pytest.raises(funker.FunctionTimeout, match=r"timeout of 0\.4 s") as caught:
        replica.function(timeout=0.4)(do=do)
    assert time.monotonic() - started >= 0.4
    assert caught.value.output_tail == f"about to {do}\n"


def test_a_worker_killed_from_outside_is_a_crash(replica, shared_reports):
    with ThreadPoolExecutor() as pool:
        calling = pool.submit(replica, do="report_and_sleep")
        shared_reports.wait()
        os.kill(replica.worker_pid, signal.SIGKILL)
        with pytest.raises(funker.FunctionCrashed, match=r"killed by SIGKILL \(out of memory\?\)"):
            calling.result()


@pytest.mark.parametrize("do", ["leave_children", "leave_children_and_hang"])
def test_processes_left_by_a_handler_end_with_the_call(replica, shared_reports, is_gone, do):
    if do == "leave_children":
        assert replica(do=do) == "done"
    else:
        with pytest.raises(funker.FunctionTimeout):
            replica.function(timeout=1)(do=do)
    left = [int(shared_reports.wait()) for _ in range(2)]
    assert all(is_gone(pid) for pid in left)


def test_a_direct_caller_gets_the_status_of_a_caller_error(replica):
    with pytest.raises(funker.CallerError) as caught:
        replica(do="refuse")
    assert (caught.value.status, caught.value.message) == (404, "no such order")
