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
    from news import tell

    def handle():
        tell("started")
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


def test_each_answer_comes_from_another_process_which_then_exits_with_0(serve):
    served = serve(PID)
    workers = [served() for _ in range(5)]
    lives = [served.next_exit() for _ in range(5)]
    assert len(set(workers)) == 5
    assert len({life.pid for life in lives}) == 5
    assert {life.status for life in lives} == {0}


def test_a_program_with_handle_is_a_replica_named_after_its_callable(serve):
    served = serve(ADD, name="add", FUNKER_FUNCTION="", command=[sys.executable, "handler.py"])
    assert [served(x=n, y=1) for n in range(3)] == [1, 2, 3]
    assert [served.next_exit().status for _ in range(3)] == [0, 0, 0]


def test_a_shell_loop_is_process_manager_enough(serve):
    loop = f"while :; do {sys.executable} handler.py; done"
    served = serve(ADD, name="add", command=["sh", "-c", loop])
    assert [served(x=n, y=2) for n in range(4)] == [2, 3, 4, 5]


def test_a_program_may_have_main_guards_threads_of_libraries_and_lambdas(serve):
    served = serve(
        """
        import funker

        if __name__ == "__main__":
            funker.handle(lambda x: x * 2)
        """,
        name="double",
        command=[sys.executable, "handler.py"],
    )
    assert served(x=21) == 42


def test_a_repeated_call_repeats_the_outcome_and_runs_nothing(serve, peer):
    served = serve(SLOW)
    caller = peer(served)
    call = caller.call()
    assert caller.receive() == Accept(id=call.id, replica=caller.state("busy").replica)
    caller.send(call.replace(resend=True))
    assert caller.receive(Accept).id == call.id
    (served.directory / "go").touch()
    answer = caller.receive(Result)
    assert answer.body == b"done"
    caller.send(call.replace(resend=True, body=None))
    assert caller.receive(Result) == answer
    other = peer(served)
    other.send(call.replace(resend=True, body=None))
    assert other.receive(Result) == answer
    other.send(Ack(id=call.id))
    assert served.next_exit().status == 0
    assert (served.directory / "ledger").read_text() == "ran\n"


def test_other_callers_get_busy_meanwhile(serve, peer):
    served = serve(SLOW)
    caller, other = peer(served), peer(served)
    session = other.state("idle").session
    call = caller.call()
    caller.receive(Accept)
    second = Call(id=secrets.token_hex(16), function="echo", session=session, body=b"{}")
    other.send(second)
    assert other.receive(Busy) == Busy(id=second.id, session=session)
    (served.directory / "go").touch()
    caller.receive(Result)
    other.send(second)
    assert other.receive(Busy).id == second.id  # the replica holds an unacknowledged outcome
    caller.send(Ack(id=call.id))
    assert served.next_exit().status == 0


def test_a_stale_session_is_busy_and_leaves_the_replica_free(serve, peer):
    served = serve(PID)
    caller = peer(served)
    call = caller.call(session=secrets.token_hex(16))
    assert caller.receive(Busy).id == call.id
    assert caller.state("idle", "busy").state == "idle"
    assert served() > 0


def test_callers_with_an_idle_get_a_bye(serve, peer):
    served = serve(PID)
    caller, other = peer(served), peer(served)
    session = other.state("idle").session
    call = caller.call()
    bye = other.receive(Bye)
    assert (bye.session, tuple(bye.held)) == (session, (call.id,))
    # Until the caller acknowledges, its next call gets BUSY.
    caller.receive(Result)
    caller.send(Ack(id=call.id))
    crossing = Call(id=secrets.token_hex(16), function="echo", session=session, body=b"{}")
    other.send(crossing)
    assert other.receive(Busy).id == crossing.id
    assert served.next_exit().status == 0


def test_a_replica_has_its_name_its_short_names_and_its_aliases(serve, peer):
    served = serve(PID, name="shop_add", FUNKER_ALIASES="plus, sum")
    caller = peer(served)
    assert tuple(caller.state("idle").names) == ("shop_add", "add", "plus", "sum")
    call = caller.call(function="multiply")
    refused = caller.receive(Error)
    assert (refused.id, refused.code) == (call.id, "function_not_found")
    assert refused.retry_safe
    assert funker.function("plus", address=served.address)() > 0
    assert funker.function("shop_add", address=served.address)() > 0


def test_a_caller_that_never_acknowledges_and_goes_frees_the_replica(serve, peer):
    served = serve(PID)
    caller = peer(served)
    caller.call()
    answer = caller.receive(Result)
    caller.close()
    assert served.next_exit().status == 0  # HOLD_S is longer than the patience
    assert served() != int(answer.body)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_ends_an_idle_replica_with_a_bye(serve, peer, number):
    served = serve(PID)
    prober = peer(served)
    session = prober.state("idle").session
    os.kill(served.front, number)
    bye = prober.receive(Bye)
    assert (bye.session, tuple(bye.held)) == (session, ())
    prober.send(Ack(id=session))
    assert served.next_exit().status == 0


def test_an_idle_replica_that_nobody_has_asked_leaves_at_once(serve, peer):
    limits = (
        "funker_runtime.replica:WORKER_EXIT_TIMEOUT_S",
        "funker_runtime.replica:ROUTER_WAIT_S",
    )
    served = serve("def handle(): pass", command=without_limits("funker_runtime", *limits))
    caller = peer(served)
    caller.state("idle")
    caller.close()
    os.kill(served.front, signal.SIGTERM)
    assert served.next_exit().status == 0


@pytest.mark.parametrize("state", ["running", "holding"])
def test_sigterm_lets_a_call_end_and_its_answer_arrive(serve, peer, state):
    served = serve(SLOW)
    caller = peer(served)
    call = caller.call()
    caller.receive(Accept)
    if state == "holding":
        (served.directory / "go").touch()
        caller.receive(Result)
    os.kill(served.front, signal.SIGTERM)
    # By this answer, the replica has seen the signal, and still knows the call.
    caller.send(call.replace(resend=True))
    answer = caller.receive(Accept if state == "running" else Result)
    assert answer.id == call.id
    if state == "running":
        (served.directory / "go").touch()
        assert caller.receive(Result).body == b"done"
    caller.send(Ack(id=call.id))
    assert served.next_exit().status == 0


@pytest.mark.parametrize("milliseconds", range(0, 150, 30))
def test_sigterm_during_the_start_ends_it(serve, milliseconds):
    served = serve(PID)
    time.sleep(milliseconds / 1000)  # the test needs this moment
    os.kill(served.front, signal.SIGTERM)
    # The signal itself ends a front that doesn't listen for signals yet.
    assert served.next_exit().status in (0, -signal.SIGTERM)


def test_the_caller_hears_signs_of_life_while_its_call_runs(serve, peer):
    served = serve(SLOW)
    caller = peer(served)
    call = caller.call()
    caller.receive(Accept)
    assert caller.receive() == caller.receive()
    caller.send(Ping(number=7, function="echo"))
    while (pong := caller.receive(Pong)).number != 7:
        assert (pong.number, pong.state) == (0, "busy")
    (served.directory / "go").touch()
    caller.receive(Result)
    caller.send(Ack(id=call.id))


def test_a_replica_works_without_features_of_linux(serve, peer):
    code = """
        from funker_runtime import main
        from funker_runtime import linux
        linux.LINUX = False
        main()
    """
    served = serve(SLOW, command=[sys.executable, "-c", dedent(code)])
    with pytest.raises(funker.FunctionTimeout):
        served.function(timeout=0.3)()
    assert served.next_exit().status == 0
    peer(served).state("idle")
    served.restarts = False  # without Linux, a killed front leaves its worker behind
    (served.directory / "go").touch()
    assert served() == "done"
    assert served.next_exit().status == 0
