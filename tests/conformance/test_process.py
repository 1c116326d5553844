"""`isolation: process`: many calls in one replica, a fresh process for each."""

from __future__ import annotations

import os
from pathlib import Path

from funker.protocol.messages import Accept, Ack, Busy, Result
from tests.conformance.peers import Connect, StartReplica, StartWithRouter
from tests.conformance.replica import Replica
from tests.conformance.wire import Caller, body_of, new_call
from tests.processes import is_gone
from tests.waiting import until

ISOLATION = "process"


def test_each_call_has_a_process_of_its_own(caller: Caller) -> None:
    outcomes = [caller.outcome(caller.call("pid")) for _ in range(4)]
    pids = {int(outcome.body or b"") for outcome in outcomes if isinstance(outcome, Result)}
    assert len(pids) == 4
    assert all(is_gone(pid) for pid in pids)


def test_global_state_does_not_persist_between_calls(caller: Caller) -> None:
    outcomes = [caller.outcome(caller.call("count")) for _ in range(3)]
    assert [outcome.body for outcome in outcomes if isinstance(outcome, Result)] == [b"1"] * 3


def test_concurrent_calls_are_limited_by_the_slots(
    start_replica: StartReplica, connect: Connect
) -> None:
    replica = start_replica(FUNKER_SLOTS="2")
    caller = connect(replica)
    gate = replica.directory / "go"
    session = caller.wait_for_state("idle").session
    waits = body_of({"do": "wait", "file": str(gate)})
    calls = [new_call(replica.function, session, body=waits) for _ in range(2)]
    for call in calls:
        caller.send(call)
    assert {caller.receive(Accept).id for _ in range(2)} == {call.id for call in calls}
    third = new_call(replica.function, session, body=body_of({"do": "null"}))
    caller.send(third)
    assert caller.receive(Busy, Accept) == Busy(id=third.id, session=session)
    gate.touch()
    assert {caller.receive(Result).id for _ in range(2)} == {call.id for call in calls}
    assert replica.actions_run() == ["wait", "wait"]


def test_ready_reports_free_slots_and_the_sandbox_status(
    start_with_router: StartWithRouter,
) -> None:
    replica, router = start_with_router(FUNKER_SLOTS="3")
    ready = router.ready()
    assert (ready.free, ready.slots, ready.once) == (3, 3, False)
    assert ready.residue.partition(":")[0] in ("enforced", "partial", "off")
    gate = replica.directory / "go"
    calls = [router.call(ready, "wait", file=str(gate)) for _ in range(3)]
    for _ in calls:
        router.receive(Accept)
    router.known = False
    again = router.ready()
    assert (again.free, set(again.held)) == (0, {call.id for call in calls})
    gate.touch()
    for _ in calls:
        router.send(Ack(id=router.receive(Result).id))
    assert isinstance(router.outcome(router.call(ready, "null")), Result)


def test_a_call_s_scratch_directory_is_removed_after_the_call(
    replica: Replica, caller: Caller
) -> None:
    outcome = caller.outcome(caller.call("scratch"))
    assert isinstance(outcome, Result)
    scratch, working_dir = (outcome.body or b"").decode().split("\n")
    assert working_dir == scratch  # its working directory and TMPDIR
    until(lambda: not Path(scratch).exists(), "the removal of the scratch directory")


def test_a_daemon_started_by_a_call_is_killed_after_the_call(caller: Caller) -> None:
    outcome = caller.outcome(caller.call("daemon"))
    assert isinstance(outcome, Result), outcome
    daemon = int(outcome.body or b"")
    assert daemon != os.getpid()
    assert is_gone(daemon)


def test_one_slot_serves_ten_consecutive_calls(
    start_replica: StartReplica, connect: Connect
) -> None:
    replica = start_replica(FUNKER_SLOTS="1")
    caller = connect(replica)
    for number in range(10):
        outcome = caller.outcome(caller.call("echo", n=number))
        assert isinstance(outcome, Result), outcome
    assert replica.actions_run() == ["echo"] * 10
