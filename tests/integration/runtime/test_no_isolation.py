"""`isolation: none`: one process handles all calls, many of them concurrently."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import funker
from funker.protocol.messages import Accept, Cancel, Error, Result
from tests.limits import NEVER_S, without_limits
from tests.ports import free_port
from tests.processes import is_gone, keep_terminating
from tests.waiting import SHORT_TIMEOUT_S, until

HANDLER = """
import atexit, os, subprocess, sys, threading, time
import funker
from reporting import report

calls, opened = [], []
here = threading.Barrier(int(os.environ.get("TOGETHER", 1)))

@funker.after_fork
def open_database():
    opened.append(os.getpid())

atexit.register(lambda: report("closed"))

def handle(do="count", **given):
    calls.append(do)
    if do == "count":
        return len(calls), os.getpid(), opened
    if do == "meet":  # returns when all are here
        return here.wait(20)
    if do == "wait":
        here.wait(20)
        time.sleep(60)
    if do == "sleep":
        report("sleeping")
        time.sleep(given["seconds"])
    if do == "loop":
        report("looping")
        while True:
            pass
    if do == "print":
        print("one of", given["name"])
        here.wait(20)
        print("two of", given["name"], file=sys.stderr)
        if given.get("fail"):
            raise LookupError(given["name"])
    if do == "run":
        subprocess.run(["echo", "a program's words"])
    if do == "leave":
        return subprocess.Popen(["sleep", "60"]).pid, os.getppid()
    if do == "trace":
        here.wait(20)
        from funker.client.call_context import traceparent
        return traceparent()
    if do == "exit":
        here.wait(20)
        sys.exit(3)
    if do == "abort":
        here.wait(20)
        os.abort()
    if do == "grow":
        global memory
        memory = b"x" * 200_000_000
    return do
"""


def call_concurrently(replica, *calls, **options):
    """Make calls together, and return their results and errors."""

    def call(arguments):
        try:
            return replica.function(**options)(**arguments)
        except funker.CallError as error:
            return error

    with ThreadPoolExecutor(len(calls)) as threads:
        return list(threads.map(call, calls))


def wait_for_log_lines(replica, number):
    """Wait for this number of lines in the log: the result doesn't wait for the log."""
    deadline = time.monotonic() + SHORT_TIMEOUT_S
    while (text := replica.stdout()).count("\n") < number:
        assert time.monotonic() < deadline, text
        time.sleep(0.01)
    return [json.loads(line) for line in text.splitlines()]


def test_global_state_persists_between_calls(start_unisolated):
    replica = start_unisolated(HANDLER)
    (first, pid, opened), (second, again, _) = replica(), replica()
    assert (first, second) == (1, 2)
    assert pid == again
    assert opened == [pid]  # once, in the process of the calls


def test_processes_left_by_calls_are_killed_despite_repeated_signals_to_their_reaper(
    start_unisolated,
):
    """When the main process is killed, its child gets a signal for each of its threads."""
    replica = start_unisolated(HANDLER)
    child, starter = replica(do="leave")
    os.kill(replica.main_pid, signal.SIGKILL)
    keep_terminating(starter)
    assert is_gone(child)


def test_plain_functions_run_one_at_a_time_by_default(start_unisolated, connect_peer):
    replica = start_unisolated(HANDLER)
    caller, other = connect_peer(replica), connect_peer(replica)
    caller.call(b'{"do": "sleep", "seconds": 60}')
    caller.receive(Accept)
    assert other.wait_for_state("busy", "idle").state == "busy"


def test_as_many_calls_as_there_are_slots_run_concurrently(start_unisolated):
    replica = start_unisolated(HANDLER, FUNKER_SLOTS="4", TOGETHER="4")
    assert sorted(call_concurrently(replica, *[{"do": "meet"}] * 4)) == [0, 1, 2, 3]


def test_async_functions_share_a_loop(start_unisolated):
    code = """
    import asyncio
    here = []
    async def handle(n, all=20):
        here.append(n)
        while len(here) < all:
            await asyncio.sleep(0.001)
        print("call", n)
        return n
    """
    replica = start_unisolated(code, FUNKER_LOG="json")
    assert call_concurrently(replica, *[{"n": n} for n in range(20)]) == [*range(20)]
    lines = wait_for_log_lines(replica, 20)
    assert sorted(line["text"] for line in lines) == sorted(f"call {n}" for n in range(20))
    assert len({line["call"] for line in lines}) == 20


def test_async_generators_share_a_loop(start_unisolated):
    code = """
    import asyncio
    here = []
    async def handle(n):
        here.append(n)
        while len(here) < 20:
            await asyncio.sleep(0.001)
        yield n
    """
    assert call_concurrently(start_unisolated(code), *[{"n": n} for n in range(20)]) == [
        [n] for n in range(20)
    ]


def test_a_call_that_was_stopped_leaves_nothing_behind(start_unisolated, connect_peer, reports):
    code = """
    import asyncio, gc, weakref
    from reporting import report
    gc.disable()
    used = weakref.WeakSet()
    class Memory:
        pass
    async def handle(do):
        if do == "count":
            return len(used)
        memory = Memory()
        used.add(memory)
        report("waits")
        await asyncio.sleep(60)
    """
    replica = start_unisolated(code)
    caller = connect_peer(replica)
    call = caller.call(b'{"do": "wait"}')
    assert reports.wait() == "waits"
    assert replica(do="count") == 1
    caller.send(Cancel(id=call.id))
    caller.receive(Error)
    until(lambda: not replica(do="count"), within=30)


@pytest.mark.parametrize("isolation", ["container", "process", "none"])
def test_async_hooks_and_calls_share_an_event_loop(start_replica, isolation):
    code = """
    import asyncio
    import funker

    @funker.after_fork
    async def open_pool():
        global pool, keeper
        pool = asyncio.get_running_loop().create_future()
        keeper = asyncio.create_task(fill(pool))

    async def fill(pool):
        await asyncio.sleep(0.01)
        pool.set_result("a connection")

    async def handle():
        return await pool
    """
    replica = start_replica(code, FUNKER_ISOLATION=isolation)
    assert [replica(), replica()] == ["a connection"] * 2


def test_a_crash_ends_exactly_the_calls_that_it_had(start_unisolated):
    replica = start_unisolated(HANDLER, FUNKER_SLOTS="4", TOGETHER="4")
    pid = replica()[1]
    errors = call_concurrently(replica, {"do": "abort"}, *[{"do": "wait"}] * 3)
    for error in errors:
        assert isinstance(error, funker.FunctionCrashed)
        assert "killed by SIGABRT" in error.message
    count, another, _ = replica()
    assert (count, another != pid) == (1, True)


#: After a timeout, the caller gets the error by these limits even if the handler hasn't stopped.
WORKER_EXIT_LIMIT = "funker_runtime.replica:WORKER_EXIT_TIMEOUT_S"
STOP_LIMIT = "funker_runtime.isolation.no_isolation:STOP_TIMEOUT_S"
STUCK_LIMIT = "funker_runtime.isolation.recycling:STUCK_TIMEOUT_S"


@pytest.mark.parametrize(("slots", "do"), [("1", "sleep"), ("1", "loop"), ("3", "loop")])
def test_a_timeout_stops_the_call_and_keeps_the_process(start_unisolated, reports, slots, do):
    command = without_limits("funker_runtime", WORKER_EXIT_LIMIT, STOP_LIMIT, STUCK_LIMIT)
    replica = start_unisolated(HANDLER, command=command, FUNKER_SLOTS=slots)
    pid = replica()[1]
    with pytest.raises(funker.FunctionTimeout, match=r"its timeout of 0.5 s"):
        replica.function(timeout=0.5)(do=do, seconds=NEVER_S)
    assert reports.wait() == f"{do}ing"
    assert replica()[1] == pid


def test_a_timeout_reaches_the_caller_while_the_call_can_t_be_stopped(start_unisolated):
    command = without_limits("funker_runtime", WORKER_EXIT_LIMIT, STUCK_LIMIT)
    replica = start_unisolated(HANDLER, command=command, FUNKER_SLOTS="3")
    with pytest.raises(funker.FunctionTimeout, match=r"its timeout of 0.5 s"):
        replica.function(timeout=0.5)(do="sleep", seconds=NEVER_S)


def test_a_process_is_replaced_if_its_call_can_t_be_stopped(start_unisolated):
    replica = start_unisolated(HANDLER, FUNKER_SLOTS="3")
    pid = replica()[1]
    with pytest.raises(funker.FunctionTimeout):
        replica.function(timeout=0.5)(do="sleep", seconds=NEVER_S)
    until(lambda: replica()[1] != pid, "another process")


def test_each_call_s_output_is_kept_apart(start_unisolated):
    replica = start_unisolated(HANDLER, FUNKER_SLOTS="3", TOGETHER="3", FUNKER_LOG="json")
    calls = [{"do": "print", "name": name, "fail": True} for name in ("Ann", "Bob", "Eve")]
    for error, arguments in zip(call_concurrently(replica, *calls), calls, strict=True):
        assert isinstance(error, funker.FunctionError)
        assert error.output_tail == f"one of {arguments['name']}\ntwo of {arguments['name']}\n"
        (line,) = [line for line in wait_for_log_lines(replica, 3) if line["call"] == error.id]
        assert line["text"] == f"one of {arguments['name']}"


def test_with_one_slot_the_output_of_programs_belongs_to_the_call(start_unisolated):
    replica = start_unisolated(HANDLER, FUNKER_LOG="json")
    replica(do="run")
    replica(do="count")
    (line,) = map(json.loads, replica.stdout().splitlines())
    assert (line["text"], bool(line["call"])) == ("a program's words", True)


@pytest.mark.parametrize("slots", [1, 2])
def test_each_call_has_its_own_trace(start_unisolated, connect_peer, slots):
    replica = start_unisolated(HANDLER, FUNKER_SLOTS=str(slots), TOGETHER=str(slots))
    callers = [connect_peer(replica) for _ in range(slots)]
    traces = [f"00-{n:032x}-{n:016x}-01" for n in range(1, slots + 1)]
    for caller, trace in zip(callers, traces, strict=True):
        caller.call(b'{"do": "trace"}', traceparent=trace)
    assert [caller.receive(Result).body.decode() for caller in callers] == traces


def test_sys_exit_ends_its_call_and_no_other(start_unisolated):
    replica = start_unisolated(HANDLER, FUNKER_SLOTS="2", TOGETHER="2")
    pid = replica()[1]
    error, name = call_concurrently(replica, {"do": "exit"}, {"do": "trace"})
    assert isinstance(error, funker.FunctionError)
    assert "SystemExit: 3" in error.message
    assert name == ""
    assert replica()[1] == pid


def test_a_process_is_recycled_after_max_calls_without_a_failed_call(start_unisolated):
    replica = start_unisolated(HANDLER, FUNKER_SLOTS="2", FUNKER_MAX_CALLS="50")
    function = replica.function()
    with ThreadPoolExecutor(4) as threads:
        pids = list(threads.map(lambda _: function(do="count")[1], range(400)))
    assert 5 <= len(set(pids)) <= 10


def test_a_process_above_its_memory_limit_is_replaced(start_unisolated, reports):
    replica = start_unisolated(HANDLER, FUNKER_MAX_MEMORY="100000000")
    pid = replica()[1]
    replica(do="grow")
    assert reports.wait() == "closed"  # in order
    assert replica()[1] != pid


def test_a_process_that_can_t_load_the_handler_replaces_nothing(start_unisolated):
    code = """
    import os
    from pathlib import Path
    if Path("broken").exists():
        raise ImportError("no luck")
    Path("broken").touch()
    def handle():
        return os.getpid()
    """
    replica = start_unisolated(code, FUNKER_MAX_CALLS="3")
    pids = {replica() for _ in range(10)}
    assert len(pids) == 1
    until(lambda: "no luck" in replica.stderr(), within=30)
    assert replica() in pids


def test_a_shared_process_runs_its_exit_handlers_on_sigterm(start_unisolated, reports):
    replica = start_unisolated(HANDLER)
    replica()
    os.kill(replica.main_pid, signal.SIGTERM)
    assert reports.wait() == "closed"
    assert replica.next_exit().status == 0


def test_a_loop_that_hangs_after_a_stop_is_killed_with_all_its_calls(
    start_unisolated, connect_peer, reports
):
    code = """
    import time
    from reporting import report
    async def handle(hang=False):
        if hang:
            report("hanging")
            time.sleep(3600)
        return "fine"
    """
    replica = start_unisolated(code)
    first, second = connect_peer(replica), connect_peer(replica)
    hanging = first.call(b'{"hang": true}', keep_ms=60_000)  # a job
    reports.wait()
    second.call()
    second.receive(Accept)
    first.send(Cancel(id=hanging.id))
    error = second.receive(Error)
    assert error.code == "function_crashed"
    assert "hung and was killed" in error.message
    assert replica() == "fine"


def test_a_blocked_worker_does_not_block_the_replica_from_accepting_calls(
    start_unisolated, connect_peer, reports
):
    """The calls have more bytes than the sockets between the processes."""
    code = """
    import os, time
    from reporting import report
    async def handle(filling, hang=False):
        if hang:
            report("hanging")
            while not os.path.exists("go"):
                time.sleep(0.01)
        return "fine"
    """
    replica = start_unisolated(code)
    caller = connect_peer(replica)
    caller.call(b'{"filling": "", "hang": true}')
    reports.wait()
    for _ in range(90):
        call = caller.call(json.dumps({"filling": "x" * 15_000}).encode())
        assert caller.receive(Accept).id == call.id
    caller.wait_for_state("idle")
    (replica.directory / "go").touch()
    assert [caller.receive(Result, Error).body for _ in range(91)] == [b"fine"] * 91


def test_javascript_runs_calls_concurrently_in_one_process(start_replica, tmp_path):
    code = """
import {setTimeout as sleep} from 'node:timers/promises'
let here = 0
export async function handle({n, all, hang}, {signal}) {
  if (hang) return await sleep(60_000, null, {signal})
  here += 1
  while (here < all) await sleep(1)
  console.log('call', n)
  return [n, process.pid]
}
"""
    node = str(Path(sys.executable).with_name("node"))
    replica = start_replica(
        code, file="handler.mjs", FUNKER_ISOLATION="none", FUNKER_JAVASCRIPT=node, FUNKER_LOG="json"
    )
    results = call_concurrently(replica, *[{"n": n, "all": 20} for n in range(20)])
    assert [n for n, _ in results] == [*range(20)]
    assert len({pid for _, pid in results}) == 1
    assert len({line["call"] for line in wait_for_log_lines(replica, 20) if line["call"]}) == 20
    with pytest.raises(funker.FunctionTimeout):
        replica.function(timeout=0.3)(hang=True)
    assert replica(n=1, all=1)[1] == results[0][1]


def test_a_program_that_ends_with_each_call_is_refused(start_replica, connect_peer):
    replica = start_replica("", FUNKER_ISOLATION="none", FUNKER_COMMAND="cat")
    assert "make it an HTTP server" in connect_peer(replica).wait_for_state("failed").message


SERVER = """
import http.server, os, threading, time

here = threading.Barrier(int(os.environ["TOGETHER"]))
connections = set()

class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        connections.add(self.client_address)
        body = self.rfile.read(int(self.headers["content-length"]))
        if body == b'"meet"':
            here.wait(20)
        if body == b'"hang"':
            time.sleep(60)
        if body == b'"die"':
            os._exit(3)
        if body == b'"kill"':
            here.wait(20)
            os.kill(os.getpid(), 9)
        response = f"{os.getpid()} {len(connections)}".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(response)))
        self.end_headers()
        self.wfile.write(response)

    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_): pass

address = "127.0.0.1", int(os.environ["FUNKER_SERVER_PORT"])
http.server.ThreadingHTTPServer(address, Handler).serve_forever()
"""


@pytest.fixture
def server(start_unisolated, tmp_path):
    def start(**variables):
        (tmp_path / "server.py").write_text(SERVER)
        command = json.dumps([sys.executable, str(tmp_path / "server.py")])
        port = {"FUNKER_SERVER_PORT": str(free_port()), "TOGETHER": "8"}
        return start_unisolated("", FUNKER_COMMAND=command, **port | variables)

    return start


def test_a_server_stays_and_has_many_requests_at_once(server):
    replica = server()
    function = replica.function()
    with ThreadPoolExecutor(8) as threads:
        results = [response.split() for response in threads.map(function, ["meet"] * 8)]
        again = [response.split() for response in threads.map(function, ["count"] * 40)]
    assert len({pid for pid, _ in results + again}) == 1
    assert max(int(number) for _, number in again) <= 9  # which keeps connections open


def test_a_server_continues_after_a_hanging_request(server):
    replica = server()
    pid = replica("count").split()[0]
    with pytest.raises(funker.FunctionTimeout):
        replica.function(timeout=0.3)("hang")
    time.sleep(1.5)  # longer than a stopped call may continue
    assert replica("count").split()[0] == pid


def test_a_server_that_stops_responding_is_replaced(start_unisolated, tmp_path):
    one_by_one = SERVER.replace("ThreadingHTTPServer", "HTTPServer").replace("HTTP/1.1", "HTTP/1.0")
    (tmp_path / "server.py").write_text(one_by_one)
    command = json.dumps([sys.executable, str(tmp_path / "server.py")])
    replica = start_unisolated(
        "", FUNKER_COMMAND=command, FUNKER_SERVER_PORT=str(free_port()), TOGETHER="1"
    )
    pid = replica("count").split()[0]
    with pytest.raises(funker.FunctionTimeout):
        replica.function(timeout=0.3)("hang")
    deadline = time.monotonic() + SHORT_TIMEOUT_S
    with ThreadPoolExecutor(8) as threads:  # so some calls wait during the replacement

        def call(_):
            while time.monotonic() < deadline:
                with contextlib.suppress(funker.FunctionTimeout):
                    return replica.function(timeout=0.7)("count").split()[0]
            return None

        pids = set(threads.map(call, range(8)))
    assert len(pids) == 1
    assert pids.isdisjoint({pid, None})


def test_a_server_that_dies_is_started_again(server):
    replica = server()
    pid = replica("count").split()[0]
    with pytest.raises(funker.FunctionCrashed, match="exited with status 3"):
        replica("die")
    assert replica("count").split()[0] != pid


def test_a_server_that_is_killed_with_several_requests_open_is_started_again(server):
    replica = server()
    pid = replica("count").split()[0]
    with ThreadPoolExecutor(8) as threads:
        ends = [threads.submit(replica, "kill") for _ in range(8)]
        for end in ends:
            with pytest.raises(funker.FunctionCrashed, match="killed by SIGKILL"):
                end.result()
    assert replica("count").split()[0] != pid


def test_a_server_is_recycled_though_it_has_a_port(server):
    replica = server(FUNKER_MAX_CALLS="20")
    function = replica.function()
    with ThreadPoolExecutor(4) as threads:
        pids = {response.split()[0] for response in threads.map(function, ["count"] * 100)}
    assert 3 <= len(pids) <= 8
