"""A replica and its router: registration, restarts, unresponsive peers, and calls meanwhile."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest
import zmq
from zmq.auth import CURVE_ALLOW_ANY
from zmq.auth.thread import ThreadAuthenticator

from funker.protocol.key_files import make_keys, parse
from funker.protocol.messages import (
    Accept,
    Ack,
    Busy,
    Bye,
    Cancel,
    Error,
    Failed,
    Output,
    Ready,
    Result,
)
from tests.conformance.peers import Connect, Peers, StartReplica, StartWithRouter
from tests.conformance.runtimes import Runtime
from tests.conformance.wire import STEP_TIMEOUT_S
from tests.limits import NEVER_S
from tests.processes import is_gone
from tests.waiting import until

TESTS_MAIN_PROCESS = True


@pytest.mark.parametrize("secure", [True, False], ids=["keys", "plain"])
def test_a_replica_registers_with_the_router_and_handles_a_call(
    start_with_router: StartWithRouter, runtime: Runtime, secure: bool
) -> None:
    replica, router = start_with_router(
        secure=secure, FUNKER_NODE="n1", FUNKER_VERSION="v1", FUNKER_SLOTS="2"
    )
    ready = router.ready()
    assert (ready.function, ready.replica, ready.node, ready.version) == (
        "act",
        "act.1",
        "n1",
        "v1",
    )
    assert (ready.protocol, tuple(ready.held), ready.once) == (1, (), runtime.is_single_use)
    assert ready.free == (1 if runtime.is_single_use else 2)
    call = router.call(ready, "echo", n=1)
    outcome = router.outcome(call, ack=False)
    assert isinstance(outcome, Result)
    assert json.loads(outcome.body or b"") == {"n": 1}
    router.send(Ack(id=call.id))
    if runtime.is_single_use:
        assert not list(router.receive_all(Bye, within=0.2))  # READY announced a single call
        assert replica.wait_for_exit() == 0
    else:
        again = router.call(ready, "echo", n=2)
        assert isinstance(router.outcome(again), Result)


def test_the_router_gets_accept_for_a_call_that_does_not_finish_immediately(
    start_with_router: StartWithRouter,
) -> None:
    replica, router = start_with_router()
    ready = router.ready()
    gate = replica.directory / "go"
    call = router.call(ready, "wait", file=str(gate))
    assert router.receive(Accept, Result) == Accept(id=call.id, replica="act.1")
    router.send(call.replace(resend=True, body=None))
    assert router.receive(Accept).id == call.id
    gate.touch()
    assert isinstance(router.outcome(call), Result)


def test_the_output_of_a_call_follows_its_result(start_with_router: StartWithRouter) -> None:
    _, router = start_with_router()
    call = router.call(router.ready(), "print", text="fine words")
    assert isinstance(router.outcome(call), Result)
    output = router.receive(Output)
    assert output.id == call.id
    assert "fine words" in output.text


def test_the_router_gets_failed_if_the_handler_cannot_be_loaded(
    start_with_router: StartWithRouter, runtime: Runtime
) -> None:
    _, router = start_with_router(**{runtime.handler_variable: runtime.broken})
    failed = router.receive(Failed, Ready)
    assert isinstance(failed, Failed)
    assert (failed.function, failed.replica) == ("act", "act.1")
    assert failed.message


def test_the_router_decides_when_a_failed_replica_exits(
    start_with_router: StartWithRouter, runtime: Runtime
) -> None:
    """With a fixed wait, the replica that fails first would exit first."""
    broken = {runtime.handler_variable: runtime.broken}
    first, first_router = start_with_router(secure=False, **broken)
    first_router.send(Ack(id=first_router.receive(Failed).session, wait_ms=NEVER_S * 1000))
    second, second_router = start_with_router(secure=False, **broken)
    second_router.send(Ack(id=second_router.receive(Failed).session, wait_ms=50))
    assert second.wait_for_exit() == 1
    assert first.is_running()


def test_pings_echo_the_stamp_of_the_last_pong(start_with_router: StartWithRouter) -> None:
    _, router = start_with_router()
    router.ready()

    def has_pinged_twice() -> bool:
        assert not list(router.receive_all(Ready, within=0.1))
        return router.stamp >= 2

    until(has_pinged_twice)
    assert router.echoes == [0, *range(1, router.stamp)]


def test_a_replica_registers_again_with_its_open_calls_if_the_router_does_not_know_it(
    start_with_router: StartWithRouter,
) -> None:
    replica, router = start_with_router(FUNKER_SLOTS="2")
    ready = router.ready()
    assert ready.slots == (1 if replica.runtime.is_single_use else 2)
    gate = replica.directory / "go"
    call = router.call(ready, "wait", file=str(gate))
    router.receive(Accept)
    router.known = False
    again = router.ready()
    assert (again.session, tuple(again.held)) == (ready.session, (call.id,))
    assert again.free == (0 if replica.runtime.is_single_use else 1)
    gate.touch()
    assert isinstance(router.outcome(call, ack=False), Result)
    router.epoch = "another"
    assert tuple(router.ready().held) == (call.id,)  # the outcome is unacknowledged
    router.send(Ack(id=call.id))
    if replica.runtime.is_single_use:
        assert replica.wait_for_exit() == 0
    else:
        assert isinstance(router.outcome(router.call(ready, "null")), Result)


def test_a_restarted_router_gets_the_outcome_of_a_call_during_its_outage(
    start_with_router: StartWithRouter, peers: Peers
) -> None:
    replica, router = start_with_router(secure=False)
    ready = router.ready()
    gate = replica.directory / "go"
    call = router.call(ready, "wait", file=str(gate))
    router.receive(Accept)
    router.close()
    gate.touch()
    replica.wait_for_report("waited")
    time.sleep(0.1)  # the result may be ready before or after the next router starts
    another = peers.router(port=router.port)
    assert tuple(another.ready().held) == (call.id,)
    another.send(call.replace(resend=True, body=None))
    assert isinstance(another.outcome(call), Result)
    assert replica.actions_run() == ["wait"]


def test_a_replica_reconnects_to_a_router_that_stops_responding(
    start_with_router: StartWithRouter,
) -> None:
    replica, router = start_with_router(secure=False)
    ready = router.ready()
    gate = replica.directory / "go"
    began = time.monotonic()
    call = router.call(ready, "wait", file=str(gate))
    router.receive(Accept)
    router.is_muted = True
    again = router.ready()
    assert time.monotonic() - began > 1.5
    assert (again.session, tuple(again.held)) == (ready.session, (call.id,))
    router.is_muted = False
    gate.touch()
    assert isinstance(router.outcome(call), Result)


def test_a_replica_retries_a_router_that_refused_its_key(
    start_replica: StartReplica, peers: Peers, tmp_path: Path
) -> None:
    """A router learns the keys of new functions a moment after they start."""
    router_key, client_key = make_keys()
    fields = parse(router_key)
    router = peers.router(keys=(fields["ROUTER_PUBLIC"].encode(), fields["ROUTER_SECRET"].encode()))
    file = tmp_path / "client-key"
    file.write_text(client_key)
    refusals = router.socket.get_monitor_socket(zmq.EVENT_HANDSHAKE_FAILED_AUTH)
    authenticator = ThreadAuthenticator(router.socket.context)
    authenticator.start()
    try:
        authenticator.configure_curve(location=tmp_path)  # a directory without certificates
        start_replica(FUNKER_ROUTER=router.address, FUNKER_KEY_FILE=str(file))
        assert refusals.poll(int(STEP_TIMEOUT_S * 1000))
        authenticator.configure_curve(location=CURVE_ALLOW_ANY)
        router.ready()
    finally:
        authenticator.stop()
        router.socket.disable_monitor()
        refusals.close()


def test_the_router_s_cancel_stops_a_call(start_with_router: StartWithRouter) -> None:
    replica, router = start_with_router()
    call = router.call(router.ready(), "child", hang=True)
    child = int(replica.wait_for_report("child"))
    router.send(Cancel(id=call.id))
    error = router.outcome(call)
    assert isinstance(error, Error)
    assert error.code == "cancelled"
    assert not replica.runtime.kills_child_processes or is_gone(child)


def test_sigterm_sends_bye_to_the_router(start_with_router: StartWithRouter) -> None:
    replica, router = start_with_router()
    ready = router.ready()
    replica.signal()
    bye = router.receive(Bye)
    assert (bye.session, tuple(bye.held)) == (ready.session, ())
    router.send(Ack(id=bye.session))
    assert replica.wait_for_exit() == 0


def test_without_keys_direct_callers_are_served_beside_a_router(
    start_with_router: StartWithRouter, connect: Connect
) -> None:
    replica, router = start_with_router(secure=False, FUNKER_SLOTS="1")
    ready = router.ready()
    caller = connect(replica)
    gate = replica.directory / "go"
    call = caller.call("wait", file=str(gate))
    caller.receive(Accept)
    crossing = router.call(ready, "null")
    if replica.runtime.is_single_use:
        bye = router.receive(Bye, Busy)
        assert (bye.session, tuple(bye.held)) == (ready.session, (call.id,))
    assert router.receive(Busy) == Busy(id=crossing.id, session=ready.session)
    gate.touch()
    assert isinstance(caller.outcome(call), Result)
    if not replica.runtime.is_single_use:
        assert isinstance(router.outcome(router.call(ready, "null")), Result)


def test_a_replica_with_a_key_refuses_direct_calls_even_if_the_router_refuses_it(
    start_replica: StartReplica, connect: Connect, peers: Peers, tmp_path: Path
) -> None:
    fields = parse(make_keys()[0])
    router = peers.router(keys=(fields["ROUTER_PUBLIC"].encode(), fields["ROUTER_SECRET"].encode()))
    file = tmp_path / "another-key"
    file.write_text(make_keys()[1])
    replica = start_replica(FUNKER_ROUTER=router.address, FUNKER_KEY_FILE=str(file))
    caller = connect(replica)
    refusal = caller.outcome(caller.call("null"))
    assert isinstance(refusal, Error)
    assert (refusal.code, refusal.retry_safe) == ("unauthorized", True)
    assert not list(router.receive_all(Ready, within=0))
