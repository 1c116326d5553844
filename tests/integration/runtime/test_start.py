"""If a handler can't be loaded, callers get the reason at once, and the restart is delayed."""

from __future__ import annotations

import os
import signal
import sys
import time

import pytest

import funker
from funker.protocol.defaults import LOAD_FAILURE_DELAY_S
from funker.protocol.messages import Bye
from tests.limits import NEVER_S, without_limits
from tests.waiting import result_of

ECHO = "def handle(**kwargs): return kwargs"


@pytest.mark.parametrize(
    ("code", "variables", "message", "traceback"),
    [
        ("import nothing_of_this_name", {}, "ModuleNotFoundError", "line 1, in <module>"),
        ("def handle(:", {}, "SyntaxError", 'handler.py", line 1'),
        ("raise KeyError('url')", {}, "KeyError: 'url'", "raise KeyError('url')"),
        ("pass", {}, "handler 'handler:handle': handler has no 'handle'", ""),
        ("handle = 3", {}, "'handler:handle' is a int, not callable", ""),
        (ECHO, {"FUNKER_HANDLER": "other:run"}, "there is no module 'other' in /", ""),
        (ECHO, {"FUNKER_HANDLER": "handle"}, "isn't of the form module:callable", ""),
        ("import sys; sys.exit(3)", {}, "exited with status 3 before any call", ""),
        ("import os; os.abort()", {}, "was killed by SIGABRT before any call", ""),
        ("import sys; sys.exit('no database')", {}, "exited with status 1", "no database"),
        (ECHO, {"FUNKER_TIMEOUT": "soon"}, "FUNKER_TIMEOUT: expected a time such as 500ms", ""),
        (ECHO, {"FUNKER_MAX_BODY": "1e6"}, "FUNKER_MAX_BODY: expected a number of bytes", ""),
        (ECHO, {"FUNKER_ISOLATION": "vm"}, "FUNKER_ISOLATION: expected container, process or", ""),
    ],
)
def test_callers_learn_why_a_handler_can_t_be_loaded(
    start_replica, code, variables, message, traceback
):
    command = without_limits("funker_runtime", "funker_runtime.replica:LOAD_FAILURE_DELAY_S")
    replica = start_replica(code, command=command, **variables)
    for _ in range(2):
        with pytest.raises(funker.InitFailed) as caught:
            result_of(replica.function(deadline=NEVER_S))
        assert message in caught.value.message
        assert traceback in caught.value.traceback
        assert "funker_runtime" not in caught.value.traceback
        assert "importlib" not in caught.value.traceback
        assert caught.value.retry_safe
        assert caught.value.function == replica.name
    os.kill(replica.main_pid, signal.SIGTERM)
    assert replica.next_exit().status == 1


def test_a_broken_replica_lingers_then_exits_for_a_fresh_try(start_replica, connect_peer):
    started = time.monotonic()
    replica = start_replica("raise OSError('no database')")
    prober = connect_peer(replica)
    failed = prober.wait_for_state("failed")
    assert failed.message == "OSError: no database"
    assert "raise OSError('no database')" in failed.traceback
    (replica.directory / "handler.py").write_text(ECHO)
    assert replica.next_exit().status == 1
    assert time.monotonic() - started >= LOAD_FAILURE_DELAY_S
    assert replica(x=1) == {"x": 1}
    assert "raise OSError('no database')" in replica.stderr()


def test_callers_wait_while_a_slow_handler_is_loaded(start_replica, connect_peer, reports):
    replica = start_replica(
        """
        import os, time
        from reporting import report

        report("loading")
        while not os.path.exists("go"):
            time.sleep(0.01)

        def handle():
            return "at last"
        """
    )
    reports.wait()
    caller = connect_peer(replica)
    assert caller.wait_for_state("boot", "idle").state == "boot"
    with pytest.raises(funker.DeadlineExceeded, match="its replicas: boot") as caught:
        replica.function(deadline=5)()
    assert caught.value.retry_safe
    (replica.directory / "go").touch()
    assert replica() == "at last"


def test_callers_learn_that_a_worker_dies_soon_after_loading(start_replica, connect_peer):
    replica = start_replica(
        """
        import os, threading

        def die():
            while not os.path.exists("die"):
                pass
            print("out of here", flush=True)
            os._exit(9)

        threading.Thread(target=die, daemon=True).start()

        def handle():
            return "alive"
        """
    )
    prober = connect_peer(replica)
    (replica.directory / "die").touch()
    failed = prober.wait_for_state("failed")
    assert "exited with status 9 before any call" in failed.message
    assert failed.traceback == "out of here\n"
    os.kill(replica.main_pid, signal.SIGTERM)
    (replica.directory / "die").unlink()
    assert replica.next_exit().status == 1
    assert replica() == "alive"


def test_a_replica_whose_idle_worker_is_killed_exits_and_is_restarted(start_replica, connect_peer):
    replica = start_replica(ECHO)
    prober = connect_peer(replica)
    prober.wait_for_state("idle")
    os.kill(replica.worker_pid, signal.SIGKILL)
    prober.receive(Bye)
    assert replica.next_exit().status == 1
    assert replica(x=1) == {"x": 1}


def test_killing_an_idle_main_process_kills_its_worker(start_replica, connect_peer, is_gone):
    replica = start_replica(ECHO)
    connect_peer(replica).wait_for_state("idle")
    worker = replica.worker_pid
    os.kill(replica.main_pid, signal.SIGKILL)
    assert replica.next_exit().status == -signal.SIGKILL
    assert is_gone(worker)
    assert replica(x=1) == {"x": 1}


def test_a_taken_endpoint_is_an_error_after_a_wait(start_replica, connect_peer):
    first = start_replica(ECHO)
    connect_peer(first).wait_for_state("idle")
    started = time.monotonic()
    second = start_replica(ECHO, FUNKER_LISTEN=f"tcp://{first.address}")
    third = start_replica(ECHO, FUNKER_LISTEN="somewhere")
    assert second.next_exit().status == third.next_exit().status == 1
    assert time.monotonic() - started >= LOAD_FAILURE_DELAY_S
    assert f"can't listen on tcp://{first.address}: Address already in use" in second.stderr()
    assert "can't listen on somewhere" in third.stderr()
    assert first(x=1) == {"x": 1}


def test_a_replica_waits_for_its_address_to_become_free(start_replica, connect_peer):
    first = start_replica(ECHO)
    connect_peer(first).wait_for_state("idle")
    second = start_replica(ECHO, FUNKER_LISTEN=f"tcp://{first.address}")
    first.restarts = False
    os.kill(first.main_pid, signal.SIGTERM)
    assert first.next_exit().status == 0
    second.address = first.address
    assert second(x=1) == {"x": 1}
    assert second.next_exit().status == 0


def test_importing_the_package_as_a_library_starts_nothing(start_replica):
    replica = start_replica("", command=[sys.executable, "-c", "import funker, funker_runtime"])
    assert replica.next_exit().status == 0
