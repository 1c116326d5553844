"""Calls through a real router: keys, crashes, and broken peers."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import json
import os
import secrets
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import as_completed

import pytest
import zmq

import funker
from funker.client.call_encoding import decode_result
from funker.client.transport import router_session
from funker.protocol.key_files import Keys
from funker.protocol.messages import (
    MAX_HEADER_BYTES,
    PROTOCOL,
    Accept,
    Ack,
    Bye,
    Call,
    Demand,
    Error,
    Ping,
    Query,
    Ready,
    Reply,
    Result,
    Snapshot,
)
from funker.router.server import MIN_DEMAND_INTERVAL_S
from tests.conditions import reported
from tests.integration.conftest import call_while_signalling
from tests.integration.router.router_process import ROUNDING_S, WORK, RouterProcess, key_file
from tests.waiting import SHORT_TIMEOUT_S, until
from tests.warm_python import Popen

ECHO = "def handle(**kwargs): return kwargs"
#: The limits after which the router drops an unresponsive peer, and a disconnected caller.
LOST_AFTER_LIMIT = "funker.router.core.state.liveness:LOST_AFTER_S"
RECONNECT_GRACE_LIMIT = "funker.router.core.state.liveness:Peer.reconnect_grace_s"


@pytest.fixture
def caller(router, environment):
    """Start a process that makes a single call and prints the result: caller(n=1)."""
    code = "import funker, json, sys; print(funker.call('work', **json.loads(sys.argv[1])))"
    started = []

    def start(**arguments):
        started.append(
            Popen(
                [sys.executable, "-W", "error", "-c", code, json.dumps(arguments)],
                env={**environment, **router.variables},
                stdout=subprocess.PIPE,
            )
        )
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.communicate()


def work(**options):
    return funker.function("work", deadline=60, **options)


def run_counts(replicas):
    text = (replicas[0].directory.parent / "ledger").read_text()
    return collections.Counter(int(line) for line in text.split())


def open_gate(replicas, name="go"):
    (replicas[0].directory.parent / name).touch()


def once_each(numbers):
    return collections.Counter(numbers)


# Calls


def test_calls_through_the_router_succeed_and_run_once(start_replicas, router, threads):
    replicas = start_replicas(3)
    assert list(threads.map(lambda n: work()(n=n), range(40))) == list(range(40))
    assert run_counts(replicas) == once_each(range(40))
    assert {replica.next_exit().status for replica in replicas} == {0}
    status = router.wait_for_status("work", queued=0)
    assert (status["calls"], status["errors"]) == (40, 0)


def test_a_replica_with_slots_runs_as_many_calls_at_once_and_stays(
    start_replica, router, threads, tmp_path
):
    code = "import os, time\ndef handle(n): time.sleep(0.01); return [n, os.getpid(), time.time()]"
    slots = {"FUNKER_ISOLATION": "process", "FUNKER_SLOTS": "3", "FUNKER_WRITABLE": str(tmp_path)}
    replica = start_replica(code, name="work", **slots, **router.variables)
    results = list(threads.map(lambda n: work()(n=n), range(100)))
    assert [n for n, _, _ in results] == list(range(100))
    assert len({pid for _, pid, _ in results}) == 100
    status = router.wait_for_status("work", queued=0, busy=0, free=1)
    assert (status["calls"], status["errors"]) == (100, 0)
    (replica_status,) = status["replicas"]
    assert status["slots"] == 3
    assert replica_status["residue"].endswith(f"calls share {tmp_path}")
    # A draining replica takes no more calls, and the next replica does.
    os.kill(replica.main_pid, signal.SIGTERM)
    assert [work()(n=n)[0] for n in range(5)] == list(range(5))
    assert replica.next_exit().status == 0


def test_an_error_comes_with_its_traceback_and_output(start_replicas):
    start_replicas(code="def handle(x):\n        print('printed')\n        return 1 / x")
    with pytest.raises(funker.FunctionError, match="ZeroDivisionError") as caught:
        work()(x=0)
    assert "return 1 / x" in caught.value.traceback
    assert "printed" in caught.value.output_tail
    assert caught.value.replica


def test_a_call_waits_for_a_replica_and_ends_by_its_deadline(
    start_replicas, router, reports, threads
):
    replicas = start_replicas()
    first = threads.submit(work(), n=1, wait_for="go")
    assert reports.wait() == "started 1"
    with pytest.raises(funker.DeadlineExceeded, match="in the queue; 1 replicas") as caught:
        funker.function("work", deadline=0.5)(n=2)
    assert caught.value.retry_safe
    open_gate(replicas)
    assert first.result() == 1
    assert run_counts(replicas) == {1: 1}


def test_of_2000_calls_at_once_each_is_served_or_rejected_in_time(
    start_replica, router, monkeypatch
):
    """The deadline leaves a busy machine seconds to reject most calls after half of the time.

    A call that the router hasn't ended by its deadline raises `DeadlineExceeded` in the caller.
    """
    deadline, run_s = 15, 0.05
    code = f"import time\ndef handle(n):\n    time.sleep({run_s})\n    return n"
    start_replica(code, name="work", FUNKER_ISOLATION="none", FUNKER_SLOTS="1", **router.variables)
    router.wait_for_status("work", free=1)
    call, completed_at = funker.function("work", deadline=deadline), []

    async def call_once(n):
        with contextlib.suppress(funker.QueueFull):
            assert await call.aio(n=n) == n
            completed_at.append(time.monotonic())

    def has_read_all_calls():
        status = router.wait_for_status("work")
        return status["queued"] + status["busy"] + status["calls"] >= 2000

    async def all_at_once():
        calls = asyncio.gather(*map(call_once, range(2000)))
        await asyncio.to_thread(until, has_read_all_calls, "the router to read all calls")
        # The router counts a deadline from when it reads the call. On a busy machine, that delay
        # alone can exceed the caller's grace period.
        grace_s = router_session.GRACE_PERIOD_S + time.monotonic() - started
        monkeypatch.setattr(router_session, "GRACE_PERIOD_S", grace_s)
        await calls

    started = time.monotonic()
    asyncio.run(all_at_once())
    # How many calls fit depends on the machine. The scheduler's unit test counts them.
    assert completed_at[-1] - started > 0.5 * deadline, "the replica had calls most of the time"
    assert call(n=1) == 1


def test_a_function_that_cant_load_gives_its_callers_the_reason(start_replicas):
    start_replicas(code="import nothing_like_this")
    with pytest.raises(funker.InitFailed, match="nothing_like_this") as caught:
        work()(n=1)
    assert caught.value.retry_safe


def test_a_cancelled_call_is_stopped(start_replicas, router, reports, is_gone, threads):
    (replica,) = start_replicas()
    cancel = threading.Event()
    calling = threads.submit(
        lambda: decode_result(work()._begin({"n": 1, "wait_for": "never"}, {}, cancel=cancel))
    )
    assert reports.wait() == "started 1"
    worker = replica.worker_pid
    cancel.set()
    with pytest.raises(funker.Cancelled):
        calling.result()
    assert is_gone(worker)
    assert work()(n=2) == 2


def test_large_bodies_pass_both_ways(start_replicas):
    start_replicas(code="def handle(body): return body")
    body = os.urandom(8 << 20)
    assert work()(body) == body


# Keys


@pytest.mark.parametrize("which", ["none", "unknown client", "another router"])
def test_without_the_right_keys_there_is_no_reply(router, which):
    router.send_catalogue()
    stranger = Keys(router.keys.router, *zmq.curve_keypair())
    if which == "another router":
        stranger = router.keys._replace(router=zmq.curve_keypair()[0])
    peer = router.connect_with_keys(None if which == "none" else stranger)
    peer.try_to_send(Ping(number=1), Query(number=2, what="status"))
    peer.wait_for_event(
        zmq.EVENT_HANDSHAKE_FAILED_AUTH,
        zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL,
        zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL,
        zmq.EVENT_DISCONNECTED,
    )
    assert not peer.socket.poll(300)
    assert router.query("status")["functions"] == {}


def test_a_call_with_the_wrong_key_ends_at_once(router, start_replicas, tmp_path, monkeypatch):
    router.send_catalogue(work={"names": []})
    start_replicas()
    router.wait_for_status("work", free=1)
    public, secret = zmq.curve_keypair()
    wrong = key_file(
        tmp_path / "wrong", ROUTER_PUBLIC=router.keys.router, CLIENT_PUBLIC=public,
        CLIENT_SECRET=secret,
    )  # fmt: skip
    monkeypatch.setenv("FUNKER_KEY_FILE", str(wrong))
    with pytest.raises(funker.Unauthorized, match="it doesn't know the key") as caught:
        work()(n=1)
    assert caught.value.retry_safe
    assert router.wait_for_status("work", free=1)["calls"] == 0


# A router that dies


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_a_router_restart_neither_loses_nor_repeats_a_call(
    start_replicas, router, reports, threads, number
):
    replicas = start_replicas(3)
    router.wait_for_status("work", free=3)
    running = [threads.submit(work(), n=n, wait_for="later") for n in (0, 1)]
    finishing = [threads.submit(work(), n=2, wait_for="soon")]
    assert {reports.wait() for _ in range(3)} == {"started 0", "started 1", "started 2"}
    queued = [threads.submit(work(), n=n) for n in range(3, 10)]
    router.wait_for_status("work", queued=7)
    assert router.stop(number) == (0 if number == signal.SIGTERM else -signal.SIGKILL)
    open_gate(replicas, "soon")
    assert reports.wait() == "ended 2"  # while no router runs
    late = [threads.submit(work(), n=n) for n in (10, 11)]
    router.start()
    assert [call.result(SHORT_TIMEOUT_S) for call in finishing] == [2]
    assert [call.result(SHORT_TIMEOUT_S) for call in queued] == list(range(3, 10))
    assert [call.result(SHORT_TIMEOUT_S) for call in late] == [10, 11]
    open_gate(replicas, "later")
    assert [call.result(SHORT_TIMEOUT_S) for call in running] == [0, 1]
    assert run_counts(replicas) == once_each(range(12))


def test_a_router_that_dies_again_and_again_loses_no_call(start_replicas, router, threads):
    replicas = start_replicas(3)
    calls = [threads.submit(work(), n=n) for n in range(30)]
    completed = as_completed(calls, SHORT_TIMEOUT_S)
    for _ in range(3):
        for _ in range(5):
            next(completed)
        router.stop(signal.SIGKILL)
        router.start()
    assert [call.result(SHORT_TIMEOUT_S) for call in calls] == list(range(30))
    assert run_counts(replicas) == once_each(range(30))


def test_a_router_that_gets_sigterm_doesn_t_wait_for_its_peers(router):
    router.stop()
    router.start(without=[LOST_AFTER_LIMIT, RECONNECT_GRACE_LIMIT])
    router.connect().attach()
    assert router.stop(signal.SIGTERM) == 0


def test_a_router_without_keys_says_how_to_make_them(environment, tmp_path):
    done = subprocess.run(
        [sys.executable, "-m", "funker.router"],
        env={**environment, "FUNKER_ROUTER_KEY_FILE": str(tmp_path / "none")},
        capture_output=True,
        timeout=SHORT_TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 1
    assert b"no router key" in done.stderr
    assert b"funker up" in done.stderr


# Replicas that die


def test_a_replica_that_dies_before_its_call_loses_no_call(start_replicas, router):
    (dead,) = start_replicas()
    router.wait_for_status("work", free=1)
    dead.restarts = False
    os.kill(dead.main_pid, signal.SIGKILL)
    dead.next_exit()
    start_replicas()
    assert work()(n=1) == 1
    assert run_counts([dead]) == {1: 1}


def test_many_replicas_that_are_disconnected_are_skipped(start_replicas, router):
    peers = [router.connect() for _ in range(40)]
    for peer in peers:
        peer.send_ready("work")
    router.wait_for_status("work", free=40)
    for peer in peers:
        peer.close()
    calling = start_replicas()
    # Idempotent: the router may write to a broken connection before noticing, and then can't know
    # whether the call ran.
    assert work(idempotent=True)(n=1) == 1
    assert run_counts(calling) == {1: 1}


@pytest.mark.parametrize("idempotent", [False, True])
def test_a_replica_that_is_killed_with_its_call_is_lost(
    start_replicas, router, reports, threads, idempotent
):
    router.stop()
    router.start(without=[LOST_AFTER_LIMIT])
    replicas = start_replicas(2, code=WORK.replace('f"started {n}"', "os.getppid()"))
    router.wait_for_status("work", free=2)
    calling = threads.submit(work(idempotent=idempotent), n=1, wait_for="go")
    main_pid = int(reports.wait())
    (replica,) = [candidate for candidate in replicas if candidate.main_pid == main_pid]
    replica.restarts = False
    os.kill(replica.main_pid, signal.SIGKILL)
    if idempotent:
        assert int(reports.wait()) != main_pid
        open_gate(replicas)
        assert calling.result() == 1
        assert run_counts(replicas) == {1: 2}
    else:
        with pytest.raises(funker.ReplicaLost, match="may have run") as caught:
            calling.result()
        assert not caught.value.retry_safe
        assert run_counts(replicas) == {1: 1}


def test_replicas_that_get_sigterm_lose_no_call(start_replicas):
    replicas = start_replicas(3)
    assert call_while_signalling(replicas, signal.SIGTERM, lambda n: work()(n=n)) == list(range(40))
    assert run_counts(replicas) == once_each(range(40))


def test_a_repeated_ready_is_the_same_replica(router, threads):
    peer = router.connect(name=b"R1")
    session = peer.send_ready("work")
    peer.send_ready("work", session)
    router.wait_for_status("work", free=1)
    calls = [threads.submit(funker.function("work", deadline=20), n=n) for n in (1, 2)]
    call = peer.receive(Call)
    router.wait_for_status("work", queued=1, free=0)
    assert peer.gets_nothing()
    peer.send(Accept(id=call.id))
    peer.send(Result(id=call.id, body=call.body))
    call = peer.receive(Call)
    peer.send(Accept(id=call.id))
    peer.send(Result(id=call.id, body=call.body))
    assert [call.result() for call in calls] == [{"n": 1}, {"n": 2}]


def test_a_call_that_crosses_a_bye_goes_to_the_next_replica(router, start_replicas, threads):
    peer = router.connect(name=b"R1")
    session = peer.send_ready("work")
    router.wait_for_status("work", free=1)
    calling = threads.submit(work(), n=1)
    call = peer.receive(Call)
    assert call.session == session
    peer.send(Bye(replica="work.guest", session=session))
    assert peer.receive(Ack).id == session
    replicas = start_replicas()
    assert calling.result() == 1
    assert run_counts(replicas) == {1: 1}


def test_two_callers_take_turns_at_a_replica(router):
    ann, bob, replica = router.connect(), router.connect(), router.connect(name=b"R1")
    ann.attach()
    bob.attach()
    replica.send_ready("work")
    ids = []
    for n in range(10):
        ids.append((ann, bob)[n % 2].send_call("work"))
        router.wait_for_status("work", queued=n, busy=1)
    for n, id in enumerate(ids):
        caller = (ann, bob)[n % 2]
        caller.attach()
        assert replica.handle_call(id.encode()).id == id
        result = caller.receive(Result)
        assert (result.id, result.body.decode()) == (id, id)


def test_a_call_that_is_sent_again_and_again_runs_once(router):
    caller, replica = router.connect(), router.connect(name=b"R1")
    caller.attach()
    replica.send_ready("work")
    id = caller.send_call("work")
    assert not replica.receive(Call).resend
    for _ in range(3):
        caller.send_call("work", id=id, resend=True)
        resent = replica.receive(Call)
        assert (resent.id, resent.resend, resent.body) == (id, True, None)
    replica.send(Accept(id=id))
    replica.send(Result(id=id, body=b"1"))
    assert caller.receive(Result).id == id
    caller.send(Ack(id=id))
    assert replica.receive(Ack).id == id
    caller.send_call("work", id=id)
    caller.query("status")
    assert replica.gets_nothing()


def test_an_unacknowledged_result_is_acknowledged_at_the_deadline(router):
    caller, replica = router.connect(), router.connect(name=b"R1")
    caller.attach()
    replica.send_ready("work")
    id = caller.send_call("work", deadline_ms=2000)
    replica.handle_call()
    assert caller.receive(Result).id == id
    assert replica.receive(Ack).id == id
    assert router.wait_for_status("work", calls=1)["errors"] == 0


@pytest.mark.parametrize(
    "frames",
    [
        [b"RESULT", b'{"id":"ID"}', b"1"],
        [b"RESULT", b'{"id":"%s"', b"1"],
        [b"RESULT", b'{"id":"%s","times":{"run":-1}}', b"1"],
        [b"RESULT", b'{"id":"%s"} {"id":"%s"}', b"1"],
        [b"RESULT", b'{"replica":"%s"}', b"1"],
        [b"RESULT", b'{"id":"%s"}', b"1", b"2"],
        [b"ACCEPT", b'{"id":"%s","replica":7}'],
        [b"ACCEPT", b'{"id":"%s"}', b"body"],
    ],
)
def test_an_invalid_message_of_a_replica_gets_an_error_and_does_not_reach_the_caller(
    router, frames
):
    caller, replica = router.connect(), router.connect(name=b"R1")
    caller.attach()
    replica.send_ready("work")
    id = caller.send_call("work")
    assert replica.receive(Call).id == id
    replica.socket.send_multipart([frame.replace(b"%s", id.encode()) for frame in frames])
    assert replica.receive(Error).code == "protocol_error"
    replica.send(Result(id=id, body=b"right"))
    assert caller.receive(Accept, Result, Error) == Result(id=id, body=b"right")


def test_waiting_calls_with_large_bodies_are_limited_and_block_no_other_call(tmp_path, environment):
    number, body = 1000, os.urandom(128 << 10)
    limit = (2 * number - 1) * (len(body) + 200)  # a queue may use as much as is left
    router = RouterProcess(tmp_path, environment, FUNKER_QUEUE_BYTES=str(limit))
    try:
        caller, replica, other = (
            router.connect(),
            router.connect(name=b"R1"),
            router.connect(name=b"R2"),
        )
        caller.attach()
        ids = [caller.send_call("work", body, deadline_ms=60_000) for _ in range(number)]
        router.wait_for_status("work", queued=number)
        refused = [caller.send_call("work", body) for _ in range(3)]
        errors = {error.id: error for error in (caller.receive(Error) for _ in refused)}
        assert {(errors[id].code, errors[id].retry_safe) for id in refused} == {
            ("queue_full", True)
        }
        other.send_ready("small")
        caller.attach()
        small = caller.send_call("small")
        assert other.handle_call().id == small
        assert caller.receive(Result).id == small
        replica.send_ready("work")
        for id in ids:
            caller.attach()
            call = replica.handle_call(body)
            assert (call.id, call.body) == (id, body)
            assert caller.receive(Result).id == id
            caller.send(Ack(id=id))
        router.wait_for_status("work", queued=0, queued_bytes=0, busy=0)
    finally:
        router.close()


# Callers that die


def test_a_dead_callers_queued_calls_never_run_and_running_ones_stop(
    start_replicas, router, reports, caller, is_gone
):
    (replica,) = replicas = start_replicas()
    running = caller(n=1, wait_for="never")
    assert reports.wait() == "started 1"
    worker = replica.worker_pid
    waiting = caller(n=2)
    router.wait_for_status("work", queued=1)
    running.kill()
    waiting.kill()
    assert is_gone(worker)
    router.wait_for_status("work", queued=0, busy=0)
    assert work()(n=3) == 3
    assert run_counts(replicas) == {1: 1, 3: 1}


def test_a_caller_that_exits_after_its_result_frees_the_replica(start_replicas, router, caller):
    """The exit may overtake the ACK. The router then notices the closed connection."""
    router.stop()
    router.start(without=[LOST_AFTER_LIMIT])
    (replica,) = start_replicas()
    for n in range(5):
        assert caller(n=n).communicate(timeout=SHORT_TIMEOUT_S)[0] == f"{n}\n".encode()
        assert replica.next_exit().status == 0


def test_a_client_acknowledges_its_result_before_closing(start_replicas, router):
    router.stop()
    router.start(
        without=[LOST_AFTER_LIMIT, RECONNECT_GRACE_LIMIT]
    )  # else the router acknowledges for a caller that is gone
    (replica,) = start_replicas()

    async def call_and_close(n):
        async with funker.aio.Client() as client:
            return await client.call("work", n=n)

    for n in range(5):
        assert asyncio.run(call_and_close(n)) == n
        assert replica.next_exit().status == 0


def test_a_stalled_reader_blocks_no_other_caller_and_gets_its_result(
    start_replicas, router, reports, caller
):
    replicas = start_replicas(2)
    stalled = caller(n=1, wait_for="go", size=8 << 20)
    assert reports.wait() == "started 1"
    stalled.send_signal(signal.SIGSTOP)
    open_gate(replicas)
    assert reports.wait() == "ended 1"
    end, n = time.monotonic() + 5, 2
    while time.monotonic() < end:
        assert work()(n=n) == n
        n += 1
    stalled.send_signal(signal.SIGCONT)
    assert len(stalled.communicate(timeout=SHORT_TIMEOUT_S)[0]) == (8 << 20) + 1
    assert run_counts(replicas) == once_each(range(1, n))


def test_a_stalled_callers_queued_call_waits_for_the_caller(
    start_replicas, router, reports, caller
):
    replicas = start_replicas()
    first = caller(n=1, wait_for="go")
    assert reports.wait() == "started 1"
    stalled = caller(n=2)
    router.wait_for_status("work", queued=1)
    stalled.send_signal(signal.SIGSTOP)
    end = time.monotonic() + 2
    while time.monotonic() < end:
        router.query("status")
    open_gate(replicas)
    assert first.communicate(timeout=SHORT_TIMEOUT_S)[0] == b"1\n"
    assert work()(n=3) == 3
    assert run_counts(replicas) == once_each([1, 3])
    stalled.send_signal(signal.SIGCONT)
    assert stalled.communicate(timeout=SHORT_TIMEOUT_S)[0] == b"2\n"
    assert run_counts(replicas) == once_each([1, 2, 3])


# Queries


def test_the_status_shows_replicas_and_their_calls(start_replicas, router, reports, threads):
    replicas = start_replicas(2)
    status = router.wait_for_status("work", free=2)
    assert {replica["state"] for replica in status["replicas"]} == {"free"}
    calling = threads.submit(work(), n=1, wait_for="go")
    reports.wait()
    status = router.wait_for_status("work", free=1, busy=1)
    (busy,) = [replica for replica in status["replicas"] if replica["calls"]]
    (id,) = busy["calls"]
    call = router.query("call", id=id)
    # The replica reports the start a moment later.
    assert (call["id"], call["function"]) == (id, "work")
    assert call["outcome"] in ("sent", "running")
    assert router.query("calls") == []
    open_gate(replicas)
    calling.result()
    router_status = router.query("status")
    assert len(router_status["epoch"]) == 32
    assert router_status["uptime_s"] >= 0


def test_the_router_remembers_a_calls_outcome_and_output(start_replicas, router, threads):
    (replica,) = start_replicas()
    before = time.time()
    assert work()(n=7) == 7
    replica.next_exit()
    until(lambda: router.query("calls", function="work")[0]["output"], "the output")
    (record,) = router.query("calls", function="work")
    assert record["output"] == "working on 7\n"
    assert (record["outcome"], record["function"], record["attempt"]) == ("ok", "work", 1)
    assert before <= record["at"] <= time.time()
    assert record["run_ms"] >= 0
    assert router.query("call", id=record["id"]) == record
    assert router.query("call", id="0" * 32) is None
    assert router.query("calls", function="other") == []


@pytest.mark.parametrize("outcome", ["ok", "function_error"])
def test_a_call_has_its_outcome_before_the_caller_acknowledges_it(router, outcome):
    replica, caller = router.connect(), router.connect()
    replica.send_ready("work")
    caller.attach()
    id = caller.send_call("work")
    replica.receive(Call)
    failed = Error(id=id, code="function_error", message="no luck")
    replica.send(Result(id=id, body=b"1") if outcome == "ok" else failed)
    caller.receive(Result, Error)
    record = router.query("call", id=id)
    assert (record["outcome"], record["replica"]) == (outcome, "work.guest")


def test_a_snapshot_sets_aliases_and_its_reply_has_the_status(router, threads):
    peer = router.connect(name=b"R1")
    peer.send_ready("shop_work", version="abc")
    router.wait_for_status("shop_work", free=1)
    assert router.query("status")["snapshot_age_s"] is None
    settings = {
        "wanted": 3,
        "running": 2,
        "image": "shop/work:1",
        "routed": True,
        **reported(missing="slow"),
    }
    other = {"names": ["works"], "from": "a newer reconciler"}
    started = time.monotonic()
    reply = router.send_catalogue(shop_work={"names": ["work"], **settings}, shop_works=other)
    assert reply["functions"]["shop_work"]["free"] == 1
    assert "image" not in reply["functions"]["shop_work"], "the reconciler knows it already"
    status = router.query("status")
    assert 0 <= status["snapshot_age_s"] <= time.monotonic() - started + ROUNDING_S
    work_status, other_status = (status["functions"][n] for n in ("shop_work", "shop_works"))
    assert {key: work_status[key] for key in settings} == settings
    (replica,) = work_status["replicas"]
    assert (replica["version"], replica["protocol"]) == ("abc", PROTOCOL)
    assert (other_status["replicas"], other_status["wanted"], other_status["routed"]) == (
        [],
        0,
        True,
    )
    calling = threads.submit(work(), n=1)
    assert peer.handle_call().function == "shop_work"
    assert calling.result() == 1
    with pytest.raises(funker.FunctionNotFound, match="no function 'wrk'") as caught:
        funker.function("wrk")(n=1)
    assert "did you mean 'shop_work'?" in caught.value.hint


def test_the_router_pushes_demand_for_queued_calls_to_the_latest_reconciler(router):
    """The reconciler doesn't poll, so the router must push."""
    earlier, reconciler, caller = (
        router.connect_as_reconciler(),
        router.connect_as_reconciler(),
        router.connect(),
    )
    body = json.dumps({"functions": {"work": {"names": [], "wanted": 0}}}).encode()
    for number, peer in enumerate((earlier, reconciler)):
        peer.send(Snapshot(number=number, body=body))
        peer.receive(Reply)
    caller.attach()
    called_at = time.monotonic()
    for _ in range(20):
        caller.send_call("work")
    demands = []
    while not demands or demands[-1]["queued"] < 20:
        demands.append(json.loads(reconciler.receive(Demand).body)["functions"]["work"])
    assert len(demands) <= 1 + (time.monotonic() - called_at) / MIN_DEMAND_INTERVAL_S
    assert (demands[0]["starting"], demands[0]["free"]) == (0, 0)
    assert demands[-1]["arrivals_fast"] > 0
    assert earlier.gets_nothing(), "only the latest reconciler gets the demand"


def test_calls_work_after_the_reconciler_disconnects(router):
    router.send_catalogue(work={"names": [], "wanted": 0})
    router._peers[-1].close()
    caller, replica = router.connect(), router.connect(name=b"R1")
    caller.attach()
    id = caller.send_call("work")
    router.wait_for_status("work", queued=1)
    replica.send_ready("work")
    assert replica.handle_call().id == id
    assert caller.receive(Result).id == id


def test_a_functions_policy_is_kept_and_shown(router):
    calls = {"idempotent": True, "retries": 1, "backoff": 0.01, "max_inflight": 1, "max_body": 9}
    scaling = {"min": 1, "max": 20, "wanted": 1, "reason": "one call a minute"}
    router.send_catalogue(work={"names": [], "wanted": 1, "calls": calls, "scaling": scaling})
    work = router.query("status")["functions"]["work"]
    assert (work["policy"], work["scaling"], work["calls"]) == (calls, scaling, 0)
    caller, one, two = router.connect(), router.connect(name=b"R1"), router.connect(name=b"R2")
    caller.attach()
    for replica in (one, two):
        replica.send_ready("work")
    first, second = caller.send_call("work"), caller.send_call("work")
    assert one.receive(Call).id == first
    one.send(Error(id=first, code="function_crashed", message="exit status 3"))
    assert one.receive(Ack).id == first
    ended = [two.handle_call().id, one.handle_call().id]
    assert sorted(ended) == sorted([first, second])
    assert {caller.receive(Result).id for _ in ended} == {first, second}
    router.wait_for_status("work", inflight=0, queued=0)


@pytest.mark.parametrize("body", [b"", b"[]", b"{}", b'{"functions": {"a": 1}}', b"\xff"])
def test_an_invalid_snapshot_is_refused(router, body):
    peer = router.connect_as_reconciler()
    peer.send(Snapshot(number=1, body=body))
    assert peer.receive(Error).code == "protocol_error"
    status = router.query("status")
    assert (status["functions"], status["snapshot_age_s"]) == ({}, None)


def test_a_callers_key_cant_send_a_snapshot(router):
    body = b'{"functions": {"work": {"names": []}}}'
    peer = router.connect()
    peer.send(Snapshot(number=1, body=body))
    assert peer.receive(Error).code == "unauthorized"
    stranger = router.connect_with_keys(router.keys, endpoint=router.control)
    stranger.try_to_send(Snapshot(number=1, body=body))
    stranger.wait_for_event(zmq.EVENT_HANDSHAKE_FAILED_AUTH, zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL)
    assert router.query("status")["functions"] == {}


def test_the_control_socket_accepts_queries_and_no_calls(router):
    peer = router.connect_as_reconciler()
    assert peer.query("status")["functions"] == {}
    peer.send_call("work")
    error = peer.receive(Error)
    assert (error.code, error.message) == (
        "protocol_error",
        "CALL isn't accepted on the control socket",
    )


def test_calls_of_an_unrouted_function_get_an_error(router):
    caller = router.connect()
    caller.attach()
    waiting = caller.send_call("shop_work")
    router.wait_for_status("shop_work", queued=1)
    router.send_catalogue(shop_work={"names": ["work"], "wanted": 1, "routed": False})
    later = caller.send_call("work")
    for id in (waiting, later):
        error = caller.receive(Error)
        assert (error.id, error.code, error.retry_safe) == (id, "router_unavailable", True)
        assert "lack the router's key" in error.message
        assert "`funker inspect shop_work`" in error.hint
    # A replica that joins anyway is proof enough.
    replica = router.connect(name=b"R1")
    replica.send_ready("shop_work")
    router.wait_for_status("shop_work", free=1)
    caller.attach()
    id = caller.send_call("work")
    assert replica.handle_call().id == id
    assert caller.receive(Result).id == id


@pytest.mark.parametrize(("protocol", "is_served"), [(PROTOCOL, True), (9, False)])
def test_replicas_of_this_protocol_alone_are_served(router, protocol, is_served):
    caller, replica = router.connect(), router.connect(name=b"R1")
    caller.attach()
    id = caller.send_call("work")
    replica.send_ready("work", protocol=protocol, version="v")
    if is_served:
        assert replica.handle_call().id == id
        assert caller.receive(Result).id == id
    else:
        assert replica.receive(Error, Call).code == "protocol_error"
    (shown,) = router.wait_for_status("work")["replicas"]
    assert (shown["version"], shown["protocol"]) == ("v", protocol)
    assert (shown["state"] == "refused") != is_served


# What breaks the rules


@pytest.mark.parametrize(
    ("frames", "message"),
    [
        ([b"CALL"], "2 or 3 frames"),
        ([b"NONSENSE", b"{}"], "unknown kind"),
        ([b"CALL", b"{"], "isn't JSON"),
        ([b"CALL", b"{}", b"body"], "lacks id"),
        ([b"QUERY", b'{"number":1,"what":"everything"}'], "not one of"),
    ],
)
def test_broken_messages_get_an_error_and_do_no_harm(router, frames, message):
    peer = router.connect()
    peer.socket.send_multipart(frames)
    error = peer.receive(Error)
    assert error.code == "protocol_error"
    assert message in error.message
    assert error.id is None


def test_an_invalid_error_message_gets_no_error_in_reply(router):
    peer = router.connect()
    peer.socket.send_multipart([b"ERROR", b"{"])
    peer.query("status")
    assert peer.gets_nothing()


@pytest.mark.parametrize("field", ["function", "traceparent"])
def test_a_call_with_a_huge_header_is_refused_and_does_no_harm(router, field):
    peer = router.connect()
    peer.attach()
    huge = "x" * (MAX_HEADER_BYTES - 1000)
    values = {"id": secrets.token_hex(16), "function": "work", "body": b"{}", field: huge}
    peer.send(Call(**values))
    error = peer.receive(Error)
    assert (error.id, error.code) == (values["id"], "payload_too_large")
    assert router.query("status")["functions"] == {}


def test_a_replica_with_a_huge_name_does_no_harm(router):
    peer, caller = router.connect(name=b"R1"), router.connect()
    name = "x" * (MAX_HEADER_BYTES // 2)
    peer.send(Ready(function="work", replica=name, node=name[1000:], session="5e" * 16))
    router.wait_for_status("work", free=1)
    caller.attach()
    call = Call(id=secrets.token_hex(16), function="work", body=b"{}", deadline_ms=60_000)
    caller.send(call)
    assert peer.receive(Call).id == call.id


def test_a_client_process_refuses_a_huge_header_at_once(router):
    with pytest.raises(funker.PayloadTooLarge):
        funker.function("x" * (MAX_HEADER_BYTES + 1))()


def test_open_calls_end_when_the_client_is_closed(router, threads):
    from funker.client.transport import pool as shared_transports

    calling = threads.submit(work(), n=1)
    router.wait_for_status("work", queued=1)
    for transport in shared_transports._instances.values():
        transport.close()
    shared_transports._instances.clear()
    with pytest.raises(funker.RouterUnavailable, match="closed"):
        calling.result()


def test_a_short_name_resolves_within_the_caller_s_stack(router, start_replica, monkeypatch):
    code = "import os\ndef handle(): return os.environ['FUNKER_FUNCTION']"
    stacks = {"shop_name": {"names": ["name"]}, "blog_name": {"names": ["name"]}}
    router.send_catalogue(**stacks, blog_lone={"names": ["lone"]})
    for name in (*stacks, "blog_lone"):
        start_replica(code, name=name, FUNKER_FUNCTION=name, **router.variables)
    for service, meant in {"shop_front": "shop_name", "blog_name": "blog_name"}.items():
        monkeypatch.setenv("FUNKER_SERVICE", service)
        assert funker.call("name") == meant
        assert funker.call("blog_name") == "blog_name"
        assert funker.call("lone") == "blog_lone"
    monkeypatch.delenv("FUNKER_SERVICE")
    with pytest.raises(funker.CallError, match="may be blog_name or shop_name"):
        funker.call("name")
    assert funker.call("lone") == "blog_lone"
