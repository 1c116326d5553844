"""Graceful shutdown: a draining replica loses no call, and leaves no caller waiting."""

from __future__ import annotations

import os
import signal
import socket
import time

import pytest

from funker.protocol.messages import Accept, Ack, Busy, Bye, Result
from tests.conformance.peers import Connect, StartReplica
from tests.conformance.replica import Replica
from tests.conformance.wire import STEP_TIMEOUT_S, Caller, new_call

TESTS_MAIN_PROCESS = True


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_ends_an_idle_replica_with_a_bye(
    replica: Replica, caller: Caller, number: int
) -> None:
    session = caller.wait_for_state("idle").session
    replica.signal(number)
    bye = caller.receive(Bye)
    assert (bye.session, bye.replica, tuple(bye.held)) == (session, "act.1", ())
    crossing = new_call(replica.function, session, body=b"{}")
    caller.send(crossing)
    assert caller.receive(Busy, Accept) == Busy(id=crossing.id, session=session)
    caller.send(Ack(id=session))
    assert replica.wait_for_exit() == 0
    assert replica.actions_run() == []


def test_the_replica_waits_for_an_unacknowledged_bye_and_then_exits(
    replica: Replica, caller: Caller
) -> None:
    caller.wait_for_state("idle")
    began = time.monotonic()
    replica.signal()
    assert replica.wait_for_exit() == 0
    assert time.monotonic() - began > 0.2


@pytest.mark.parametrize("state", ["running", "holding"])
def test_after_sigterm_an_open_call_finishes_and_delivers_its_result(
    replica: Replica, caller: Caller, state: str
) -> None:
    gate = replica.directory / "go"
    if state == "holding":
        gate.touch()
    call = caller.call("wait", file=str(gate))
    caller.receive(Accept if state == "running" else Result)
    replica.signal()
    # The replica still knows the call.
    caller.send(call.replace(resend=True))
    assert caller.receive(Accept if state == "running" else Result).id == call.id
    if state == "running":
        session = caller.wait_for_state("busy").session
        second = new_call(replica.function, session, body=b"{}")
        caller.send(second)
        assert caller.receive(Busy, Accept).id == second.id
        gate.touch()
        assert caller.receive(Result).id == call.id
    assert replica.is_running()
    caller.send(Ack(id=call.id))
    # With more than one call, too, the replica sends BYE to peers that saw it idle.
    for bye in caller.receive_all(Bye, within=0.2):
        assert isinstance(bye, Bye)
        caller.send(Ack(id=bye.session))
    assert replica.wait_for_exit() == 0
    assert replica.actions_run() == ["wait"]


def test_the_replica_reports_its_state_on_the_lifeline_socket_and_exits_when_it_closes(
    start_replica: StartReplica, connect: Connect
) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        replica = start_replica(FUNKER_LIFELINE=str(theirs.fileno()), pass_fds=(theirs.fileno(),))
        theirs.close()
        connect(replica).wait_for_state("idle")
        received = b""
        ours.settimeout(STEP_TIMEOUT_S)
        while b'"idle"' not in received.replace(b" ", b""):
            received += ours.recv(4096)
        assert b'"worker"' in received
        ours.close()
        assert replica.wait_for_exit() == 0


def test_a_killed_replica_leaves_no_process_behind(replica: Replica, caller: Caller) -> None:
    caller.call("sleep", seconds=60)
    caller.receive(Accept)
    os.kill(replica.process.pid, signal.SIGKILL)
    assert replica.wait_for_exit() == -signal.SIGKILL
    # `stop` finds remaining processes.
