"""`isolation: process`: a fresh process for each call, and the cleanup of all processes."""

from __future__ import annotations

import json
import os
import secrets
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import funker
from funker.protocol.messages import Accept, Ack, Busy, Bye, Call, Error, Pong, Result
from tests.limits import without_limits
from tests.processes import keep_terminating
from tests.waiting import SHORT_TIMEOUT_S, until

HANDLER = """
    import os, random, time
    from reporting import report

    report("loaded")
    calls = 0

    def handle(do="count", **kwargs):
        return globals()[do](**kwargs)

    def count(n=0, sleep=0.0):
        global calls
        calls += 1
        began = time.monotonic()
        time.sleep(sleep)
        ran = [began, time.monotonic()]
        return {"n": n, "calls": calls, "pid": os.getpid(), "random": random.random(), "ran": ran}

    def wait(path):
        report(os.getpid())
        while not os.path.exists(path):
            time.sleep(0.005)
        return "waited"

    def daemon():
        if os.fork() == 0:
            os.setsid()
            if os.fork() == 0:
                report(os.getpid())
                while True:
                    time.sleep(60)
            os._exit(0)
        while True:
            time.sleep(60)
"""


class Tree:
    """The processes of a replica, found by their parents."""

    def __init__(self, replica):
        self.main_pid = replica.main_pid
        (self.zygote,) = _children(self.main_pid)

    @property
    def supervisors(self):
        return _children(self.zygote)

    def all(self):
        pids, parents = [], [self.main_pid]
        while parents:
            parent = parents.pop()
            pids.append(parent)
            parents += _children(parent)
        return pids

    def descriptors_at_rest(self):
        """Return the descriptor counts of the main process, the zygote and the supervisors."""
        self.wait_until_at_rest(slots=2)
        everyone = [self.main_pid, self.zygote, *self.supervisors]
        return [len([*Path(f"/proc/{pid}/fd").iterdir()]) for pid in everyone]

    def wait_until_at_rest(self, *, slots):
        """Wait for the cleanup after the last call.

        A result comes before the cleanup. At rest each supervisor has a waiting worker and the
        next one, and all processes sleep.
        """
        deadline = time.monotonic() + SHORT_TIMEOUT_S
        while True:
            supervisors = self.supervisors
            workers = [worker for supervisor in supervisors for worker in _children(supervisor)]
            everyone = [self.main_pid, self.zygote, *supervisors]
            states = [_stat(pid)[0] for pid in (*everyone, *workers)]
            if len(workers) == 2 * len(supervisors) == 2 * slots and set(states) == {"S"}:
                return
            assert time.monotonic() < deadline, states
            time.sleep(0.01)


def _children(pid):
    pids = [int(directory.name) for directory in Path("/proc").glob("[0-9]*")]
    return sorted(child for child in pids if _stat(child)[1] == str(pid))


def _stat(pid):
    """Return state, parent and more of a process, see proc(5); nothing for a dead process."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return ["", ""]


@pytest.fixture
def start_ready_replica(start_replica, reports):
    """Start a replica, and wait for the result of a first call."""

    def start(**variables):
        replica = start_replica(
            HANDLER, **{"FUNKER_ISOLATION": "process", "FUNKER_SLOTS": "2"} | variables
        )
        assert reports.wait() == "loaded"
        assert replica()["n"] == 0
        return replica

    return start


@pytest.fixture
def threads():
    with ThreadPoolExecutor(16) as threads:
        yield threads


def test_each_call_has_its_own_process_and_the_slots_limit_concurrency(
    start_ready_replica, threads
):
    replica = start_ready_replica()
    results = list(threads.map(lambda n: replica(n=n, sleep=0.01), range(120)))
    assert [result["n"] for result in results] == list(range(120))
    assert {result["calls"] for result in results} == {1}
    assert len({result["pid"] for result in results}) == 120
    assert len({result["random"] for result in results}) == 120
    spans = [result["ran"] for result in results]
    at_once = [sum(start <= at < end for start, end in spans) for at, _ in spans]
    assert max(at_once) == 2
    assert replica.exits.empty()


def test_a_program_with_handle_may_have_slots(start_replica):
    replica = start_replica(
        """
        import os
        import funker

        print("loaded by", os.getpid())

        @funker.after_fork
        def connect():
            global connection
            connection = os.getpid()
            print("connected by", connection)

        funker.handle(lambda: [connection, os.getpid()])
        """,
        command=[sys.executable, "handler.py"],
        FUNKER_ISOLATION="process",
    )
    first, second = replica(), replica()
    assert first[0] == first[1] != second[0] == second[1]
    replica.restarts = False
    os.kill(replica.main_pid, signal.SIGTERM)
    replica.next_exit()  # and the log has the whole output
    assert replica.stdout().count("loaded by") == 1
    # Once for each call, after the call's arrival.
    assert replica.stdout().count("connected by") == 2


def test_the_output_of_concurrent_calls_is_kept_apart(start_replica, connect_peer):
    replica = start_replica(
        "import os\ndef handle(n): os.write(1, b'%d and no more' % n); return n",
        FUNKER_ISOLATION="process",
        FUNKER_SLOTS="1",
        FUNKER_LOG="json",
    )
    caller = connect_peer(replica)
    ids = []
    for n in range(5):
        call = caller.call(json.dumps({"n": n}).encode())
        assert caller.receive(Result).body == b"%d" % n
        caller.send(Ack(id=call.id))
        ids.append(call.id)
    os.kill(replica.main_pid, signal.SIGTERM)
    replica.next_exit()
    replica.restarts = False
    lines = [json.loads(line) for line in replica.stdout().splitlines()]
    assert [(line["call"], line["text"]) for line in lines] == [
        (id, f"{n} and no more") for n, id in enumerate(ids)
    ]


def test_a_thread_from_loading_the_handler_causes_a_warning_and_no_failure(start_replica):
    replica = start_replica(
        """
        import threading, time
        threading.Thread(target=time.sleep, args=[600], daemon=True).start()

        def handle():
            return threading.active_count()
        """,
        FUNKER_ISOLATION="process",
    )
    assert replica() == 1
    assert "has started 1 threads" in replica.stderr()


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("import nothing_like_this", "nothing_like_this"),
        ("import sys; sys.exit(3)", "the function's process exited with status 3 before any call"),
        ("import os; os.abort()", "was killed by SIGABRT before any call"),
    ],
)
def test_callers_learn_why_a_handler_cant_be_loaded(start_replica, code, message):
    replica = start_replica(code, FUNKER_ISOLATION="process")
    with pytest.raises(funker.InitFailed, match=message):
        replica()


def test_a_replica_holds_an_outcome_beside_other_calls(start_ready_replica, connect_peer):
    replica = start_ready_replica(FUNKER_SLOTS="1")
    caller, other = connect_peer(replica), connect_peer(replica)
    call = caller.call()
    result = caller.receive(Result)
    assert replica()["n"] == 0
    other.send(call.replace(resend=True, body=None))
    assert other.receive(Result) == result
    other.send(Ack(id=call.id))
    other.send(call.replace(resend=True, body=None))
    assert other.receive(Error).code == "replica_lost"


def test_a_replica_with_a_free_slot_is_idle(start_ready_replica, connect_peer, reports, tmp_path):
    replica = start_ready_replica()
    caller = connect_peer(replica)
    body = json.dumps({"do": "wait", "path": str(tmp_path / "go")}).encode()
    calls = [caller.call(body), caller.call(body)]
    for _ in calls:
        reports.wait()
    pong = connect_peer(replica).wait_for_state("idle", "busy")
    assert pong.state == "busy"
    third = Call(id=secrets.token_hex(16), function="echo", session=pong.session, body=b"{}")
    caller.send(third)
    assert caller.receive(Busy).id == third.id
    (tmp_path / "go").touch()
    assert {caller.receive(Result).id for _ in calls} == {call.id for call in calls}
    assert connect_peer(replica).wait_for_state("idle").session == pong.session


def test_sigterm_lets_calls_end_and_takes_no_more(
    start_ready_replica, connect_peer, reports, tmp_path, is_gone
):
    replica = start_ready_replica()
    tree = Tree(replica)
    caller, prober = connect_peer(replica), connect_peer(replica)
    call = caller.call(json.dumps({"do": "wait", "path": str(tmp_path / "go")}).encode())
    caller.receive(Accept)
    reports.wait()
    session = prober.wait_for_state("idle").session
    os.kill(replica.main_pid, signal.SIGTERM)
    bye = prober.receive(Bye)
    assert (bye.session, tuple(bye.held)) == (session, (call.id,))
    crossing = call.replace(id=secrets.token_hex(16))
    prober.send(crossing)
    assert prober.receive(Busy).id == crossing.id
    (tmp_path / "go").touch()
    assert caller.receive(Result).body == b"waited"
    caller.send(Ack(id=call.id))
    ended = replica.next_exit()
    assert (ended.pid, ended.status) == (tree.main_pid, 0)
    assert is_gone(tree.zygote)
    assert replica()["n"] == 0  # by the next call


def test_an_idle_replica_exits_at_once_and_removes_all_its_processes_and_directories(
    start_ready_replica, is_gone
):
    command = without_limits(
        "funker_runtime",
        "funker_runtime.replica:WORKER_EXIT_TIMEOUT_S",
        "funker_runtime.replica:ROUTER_WAIT_S",
        "funker_runtime.isolation.process_isolation:_SHUTDOWN_TIMEOUT_S",
    )
    replica = start_ready_replica(command=command, TMPDIR="", FUNKER_SLOTS="4")
    tree = Tree(replica)
    tree.wait_until_at_rest(slots=4)
    processes = tree.all()
    directories = {str(Path(f"/proc/{pid}/cwd").readlink()) for pid in processes}
    assert len(processes) == 2 + 4 + 8
    os.kill(replica.main_pid, signal.SIGTERM)
    assert replica.next_exit().status == 0
    assert all(is_gone(pid) for pid in processes)
    assert [
        directory
        for directory in directories
        if "/funker-" in directory and Path(directory).exists()
    ] == []


@pytest.mark.parametrize("victim_name", ["worker", "supervisor", "zygote", "main"])
def test_the_death_of_any_process_ends_its_call_and_leaves_nothing(
    start_ready_replica, connect_peer, reports, is_gone, victim_name
):
    replica = start_ready_replica(FUNKER_SLOTS="1")
    tree = Tree(replica)
    (supervisor,) = tree.supervisors
    caller = connect_peer(replica)
    call = caller.call(b'{"do": "daemon"}')
    caller.receive(Accept)
    daemon = int(reports.wait())
    processes = [*tree.all(), daemon]
    (worker,) = {pid for pid in _children(supervisor) if _children(pid)} or {0}
    victim = {
        "worker": worker,
        "supervisor": supervisor,
        "zygote": tree.zygote,
        "main": tree.main_pid,
    }[victim_name]
    os.kill(victim, signal.SIGKILL)
    assert is_gone(daemon)
    assert is_gone(worker)
    if victim_name == "main":
        assert replica.next_exit().status == -signal.SIGKILL
    else:
        error = caller.receive(Error)
        assert (error.id, error.code) == (call.id, "function_crashed")
        caller.send(Ack(id=call.id))
    if victim_name == "zygote":
        assert replica.next_exit().status == 1
    if victim_name in ("zygote", "main"):
        assert all(is_gone(pid) for pid in processes)
    assert replica()["n"] == 0
    if victim_name in ("worker", "supervisor"):
        assert replica.main_pid == tree.main_pid


def test_no_signal_keeps_a_supervisor_from_cleaning_up(
    start_ready_replica, connect_peer, reports, is_gone
):
    replica = start_ready_replica(FUNKER_SLOTS="1")
    tree = Tree(replica)
    (supervisor,) = tree.supervisors
    connect_peer(replica).call(b'{"do": "daemon"}')
    daemon = int(reports.wait())
    os.kill(tree.zygote, signal.SIGSTOP)  # otherwise the zygote would clean up
    keep_terminating(supervisor)
    try:
        assert is_gone(daemon)
    finally:
        os.kill(tree.zygote, signal.SIGCONT)


def test_an_idle_supervisor_that_is_killed_is_replaced(start_ready_replica, threads):
    replica = start_ready_replica()
    tree = Tree(replica)
    supervisors = tree.supervisors
    os.kill(supervisors[0], signal.SIGKILL)
    # A call right now might get the dying worker, and fail.
    until(lambda: len(set(tree.supervisors) - {supervisors[0]}) >= 2, within=30)
    assert [a["n"] for a in threads.map(lambda n: replica(n=n), range(20))] == list(range(20))
    assert replica.main_pid == tree.main_pid
    assert len(tree.supervisors) == 2
    assert supervisors[0] not in tree.supervisors


def test_many_calls_leave_no_descriptors_and_processes(start_ready_replica, threads):
    tree = Tree(replica := start_ready_replica())
    before = tree.descriptors_at_rest()
    assert len(list(threads.map(lambda n: replica(n=n), range(100)))) == 100
    deadline = time.monotonic() + SHORT_TIMEOUT_S
    # The main process notices a disconnected caller a moment later.
    while any(now > then for now, then in zip(tree.descriptors_at_rest(), before, strict=True)):
        assert time.monotonic() < deadline, f"{tree.descriptors_at_rest()} instead of {before}"


def test_the_caller_gets_heartbeats_while_its_call_runs_in_a_slot(
    start_ready_replica, connect_peer, reports, tmp_path
):
    replica = start_ready_replica()
    caller = connect_peer(replica)
    call = caller.call(json.dumps({"do": "wait", "path": str(tmp_path / "go")}).encode())
    caller.receive(Accept)
    assert caller.receive(Pong) == caller.receive(Pong)
    (tmp_path / "go").touch()
    assert caller.receive(Result).id == call.id
