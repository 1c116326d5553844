"""One process for each call, under any process manager."""

from __future__ import annotations

import os
import secrets
import signal
import sys
import time
from textwrap import dedent

import pytest

import funker
from funker.protocol.messages import Accept, Ack, Busy, Bye, Call, Error, Ping, Pong, Result
from tests.limits import without_limits

PID = """
    import os

    def handle(**kwargs):
        return os.getpid()
"""
SLOW = """
    import sys
    from reporting import report

    def handle():
        report("started")
        with open("ledger", "a") as ledger:
            ledger.write("ran\\n")
        while not os.path.exists("go"):
            time.sleep(0.01)
        return "done"

    import os, time
"""
ADD = """
    import funker

    def add(x, y):
        return x + y

    funker.handle(add)
"""


def test_each_result_comes_from_another_process_which_then_exits_with_0(start_replica):
    replica = start_replica(PID)
    workers = [replica() for _ in range(5)]
    exits = [replica.next_exit() for _ in range(5)]
    assert len(set(workers)) == 5
    assert len({ended.pid for ended in exits}) == 5
    assert {ended.status for ended in exits} == {0}


def test_a_program_with_handle_is_a_replica_named_after_its_callable(start_replica):
    replica = start_replica(
        ADD, name="add", FUNKER_FUNCTION="", command=[sys.executable, "handler.py"]
    )
    assert [replica(x=n, y=1) for n in range(3)] == [1, 2, 3]
    assert [replica.next_exit().status for _ in range(3)] == [0, 0, 0]


def test_a_shell_loop_suffices_as_a_process_manager(start_replica):
    loop = f"while :; do {sys.executable} handler.py; done"
    replica = start_replica(ADD, name="add", command=["sh", "-c", loop])
    assert [replica(x=n, y=2) for n in range(4)] == [2, 3, 4, 5]


def test_a_program_may_have_main_guards_threads_of_libraries_and_lambdas(start_replica):
    replica = start_replica(
        """
        import funker

        if __name__ == "__main__":
            funker.handle(lambda x: x * 2)
        """,
        name="double",
        command=[sys.executable, "handler.py"],
    )
    assert replica(x=21) == 42


def test_a_repeated_call_repeats_the_outcome_and_runs_nothing(start_replica, connect_peer):
    replica = start_replica(SLOW)
    caller = connect_peer(replica)
    call = caller.call()
    assert caller.receive() == Accept(id=call.id, replica=caller.wait_for_state("busy").replica)
    caller.send(call.replace(resend=True))
    assert caller.receive(Accept).id == call.id
    (replica.directory / "go").touch()
    outcome = caller.receive(Result)
    assert outcome.body == b"done"
    caller.send(call.replace(resend=True, body=None))
    assert caller.receive(Result) == outcome
    other = connect_peer(replica)
    other.send(call.replace(resend=True, body=None))
    assert other.receive(Result) == outcome
    other.send(Ack(id=call.id))
    assert replica.next_exit().status == 0
    assert (replica.directory / "ledger").read_text() == "ran\n"


def test_other_callers_get_busy_meanwhile(start_replica, connect_peer):
    replica = start_replica(SLOW)
    caller, other = connect_peer(replica), connect_peer(replica)
    session = other.wait_for_state("idle").session
    call = caller.call()
    caller.receive(Accept)
    second = Call(id=secrets.token_hex(16), function="echo", session=session, body=b"{}")
    other.send(second)
    assert other.receive(Busy) == Busy(id=second.id, session=session)
    (replica.directory / "go").touch()
    caller.receive(Result)
    other.send(second)
    assert other.receive(Busy).id == second.id  # the replica holds an unacknowledged outcome
    caller.send(Ack(id=call.id))
    assert replica.next_exit().status == 0


def test_a_stale_session_is_busy_and_leaves_the_replica_free(start_replica, connect_peer):
    replica = start_replica(PID)
    caller = connect_peer(replica)
    call = caller.call(session=secrets.token_hex(16))
    assert caller.receive(Busy).id == call.id
    assert caller.wait_for_state("idle", "busy").state == "idle"
    assert replica() > 0


def test_other_callers_that_saw_the_replica_idle_get_a_bye_when_it_takes_a_call(
    start_replica, connect_peer
):
    replica = start_replica(PID)
    caller, other = connect_peer(replica), connect_peer(replica)
    session = other.wait_for_state("idle").session
    call = caller.call()
    bye = other.receive(Bye)
    assert (bye.session, tuple(bye.held)) == (session, (call.id,))
    # Until the caller acknowledges, its next call gets BUSY.
    caller.receive(Result)
    caller.send(Ack(id=call.id))
    crossing = Call(id=secrets.token_hex(16), function="echo", session=session, body=b"{}")
    other.send(crossing)
    assert other.receive(Busy).id == crossing.id
    assert replica.next_exit().status == 0


def test_a_replica_has_its_name_its_short_names_and_its_aliases(start_replica, connect_peer):
    replica = start_replica(PID, name="shop_add", FUNKER_ALIASES="plus, sum")
    caller = connect_peer(replica)
    assert tuple(caller.wait_for_state("idle").names) == ("shop_add", "add", "plus", "sum")
    call = caller.call(function="multiply")
    refused = caller.receive(Error)
    assert (refused.id, refused.code) == (call.id, "function_not_found")
    assert refused.retry_safe
    assert funker.function("plus", address=replica.address)() > 0
    assert funker.function("shop_add", address=replica.address)() > 0


def test_a_caller_that_disconnects_without_an_ack_frees_the_replica(start_replica, connect_peer):
    replica = start_replica(PID)
    caller = connect_peer(replica)
    caller.call()
    outcome = caller.receive(Result)
    caller.close()
    assert replica.next_exit().status == 0  # the outcome's retention is longer than this waits
    assert replica() != int(outcome.body)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_ends_an_idle_replica_with_a_bye(start_replica, connect_peer, number):
    replica = start_replica(PID)
    prober = connect_peer(replica)
    session = prober.wait_for_state("idle").session
    os.kill(replica.main_pid, number)
    bye = prober.receive(Bye)
    assert (bye.session, tuple(bye.held)) == (session, ())
    prober.send(Ack(id=session))
    assert replica.next_exit().status == 0


def test_an_idle_replica_without_peers_exits_immediately_on_sigterm(start_replica, connect_peer):
    limits = (
        "funker_runtime.replica:WORKER_EXIT_TIMEOUT_S",
        "funker_runtime.replica:ROUTER_WAIT_S",
    )
    replica = start_replica("def handle(): pass", command=without_limits("funker_runtime", *limits))
    caller = connect_peer(replica)
    caller.wait_for_state("idle")
    caller.close()
    os.kill(replica.main_pid, signal.SIGTERM)
    assert replica.next_exit().status == 0


@pytest.mark.parametrize("state", ["running", "holding"])
def test_after_sigterm_an_open_call_finishes_and_delivers_its_result(
    start_replica, connect_peer, state
):
    replica = start_replica(SLOW)
    caller = connect_peer(replica)
    call = caller.call()
    caller.receive(Accept)
    if state == "holding":
        (replica.directory / "go").touch()
        caller.receive(Result)
    os.kill(replica.main_pid, signal.SIGTERM)
    # By this reply, the replica has seen the signal, and still knows the call.
    caller.send(call.replace(resend=True))
    outcome = caller.receive(Accept if state == "running" else Result)
    assert outcome.id == call.id
    if state == "running":
        (replica.directory / "go").touch()
        assert caller.receive(Result).body == b"done"
    caller.send(Ack(id=call.id))
    assert replica.next_exit().status == 0


@pytest.mark.parametrize("milliseconds", range(0, 150, 30))
def test_sigterm_during_the_start_ends_it(start_replica, milliseconds):
    replica = start_replica(PID)
    time.sleep(milliseconds / 1000)  # the test needs this moment
    os.kill(replica.main_pid, signal.SIGTERM)
    # The signal itself ends a main process that doesn't listen for signals yet.
    assert replica.next_exit().status in (0, -signal.SIGTERM)


def test_the_caller_gets_heartbeats_while_its_call_runs(start_replica, connect_peer):
    replica = start_replica(SLOW)
    caller = connect_peer(replica)
    call = caller.call()
    caller.receive(Accept)
    assert caller.receive() == caller.receive()
    caller.send(Ping(number=7, function="echo"))
    while (pong := caller.receive(Pong)).number != 7:
        assert (pong.number, pong.state) == (0, "busy")
    (replica.directory / "go").touch()
    caller.receive(Result)
    caller.send(Ack(id=call.id))


def test_a_replica_works_without_features_of_linux(start_replica, connect_peer):
    code = """
        from funker_runtime import main
        from funker_runtime import linux
        linux.LINUX = False
        main()
    """
    replica = start_replica(SLOW, command=[sys.executable, "-c", dedent(code)])
    with pytest.raises(funker.FunctionTimeout):
        replica.function(timeout=0.3)()
    assert replica.next_exit().status == 0
    connect_peer(replica).wait_for_state("idle")
    replica.restarts = False  # without Linux, a killed main process orphans its worker
    (replica.directory / "go").touch()
    assert replica() == "done"
    assert replica.next_exit().status == 0
