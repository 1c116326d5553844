"""`isolation: none` with JavaScript and HTTP servers: failures, and which callers see them."""

import json
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import funker
from tests.ports import free_port
from tests.waiting import until

SERVER = """
import os, pathlib, signal, socket, threading, time
def close(*_):
    time.sleep(0.5)
    pathlib.Path(os.environ["MARKER_FILE"]).write_text("closed")
    os._exit(0)
if "MARKER_FILE" in os.environ:
    signal.signal(signal.SIGTERM, close)
def respond(c, text, head="200 OK"):
    c.sendall(f"HTTP/1.1 {head}\\r\\ncontent-length: {len(text)}\\r\\n\\r\\n{text}".encode())
def serve(c):
    f = c.makefile("rb")
    while line := f.readline():
        size = 0
        while (header := f.readline()) != b"\\r\\n":
            if header.lower().startswith(b"content-length"):
                size = int(header.split(b":")[1])
        do = f.read(size).decode().strip('"')
        if do == "early":
            c.sendall(b"HTTP/1.1 103 Early Hints\\r\\nlink: </a>\\r\\n\\r\\n")
            time.sleep(0.02)
        if do == "cut":
            c.sendall(b"HTTP/1.1 200 OK\\r\\ncontent-length: 1000\\r\\n\\r\\nthe beginning")
            return c.shutdown(2)
        if do == "long":
            pathlib.Path("began").touch()
            while not os.path.exists("go"):
                time.sleep(0.01)
        respond(c, do or str(os.getpid()))
s = socket.create_server(("127.0.0.1", int(os.environ["FUNKER_SERVER_PORT"])), backlog=99)
while True:
    c = s.accept()[0]
    if "ONE" in os.environ: serve(c)
    else: threading.Thread(target=serve, args=(c,)).start()
"""


def result_or_error(replica, argument, **options):
    try:
        return replica.function(**options)(argument)
    except funker.CallError as error:
        return f"{type(error).__name__}: {error.message}"


@pytest.fixture
def server(start_unisolated, tmp_path):
    def start(**variables):
        (tmp_path / "server.py").write_text(SERVER)
        command = json.dumps([sys.executable, str(tmp_path / "server.py")])
        port = str(free_port())
        return start_unisolated("", FUNKER_COMMAND=command, FUNKER_SERVER_PORT=port, **variables)

    return start


@pytest.fixture
def javascript(start_unisolated):
    def start(code, **variables):
        node = str(Path(sys.executable).with_name("node"))
        return start_unisolated(code, file="handler.mjs", FUNKER_JAVASCRIPT=node, **variables)

    return start


def test_early_hints_are_not_mistaken_for_the_response(server):
    replica = server()
    bodies = ["early" if n % 3 == 0 else f"call {n}" for n in range(40)]
    with ThreadPoolExecutor(3) as threads:
        assert list(threads.map(lambda body: result_or_error(replica, body), bodies)) == bodies


def test_a_truncated_response_is_an_error(server):
    assert "IncompleteRead" in result_or_error(server(), "cut")


@pytest.mark.parametrize("slots", ["1", "100"])
def test_a_server_with_one_thread_keeps_connections(server, slots):
    replica = server(ONE="1", FUNKER_SLOTS=slots)
    assert [result_or_error(replica, "a") for _ in range(5)] == ["a"] * 5


def test_a_long_request_delays_recycling_but_no_other_request(server):
    replica = server(FUNKER_MAX_CALLS="3")
    result_or_error(replica, "a")
    with ThreadPoolExecutor(1) as thread:
        long = thread.submit(result_or_error, replica, "long")
        until((replica.directory / "began").exists, "the long request")
        assert [result_or_error(replica, "a") for _ in range(4)] == ["a"] * 4
        (replica.directory / "go").touch()
        assert long.result() == "long"


def test_a_process_too_large_from_the_start_isn_t_replaced_all_the_time(server):
    replica = server(FUNKER_MAX_MEMORY="10000000")
    result_or_error(replica, "a")
    time.sleep(5)
    assert replica.stderr().count("recycling the process") <= 1


@pytest.mark.parametrize(
    "statement",
    [
        "return new Response('', {headers: {x: 'a'.repeat(1_200_000)}})",
        "throw new Error('    at a place\\n'.repeat(100_000))",
        "throw Object.assign(new Error('x'), {name: Object.create(null)})",
    ],
)
def test_an_oversized_or_malformed_outcome_affects_only_one_call(javascript, statement):
    replica = javascript(f"""
export async function handle(odd) {{
  if (odd) {{ {statement} }}
  await new Promise((done) => setTimeout(done, 1000))
  return 'fine'
}}""")
    with ThreadPoolExecutor(1) as thread:
        other = thread.submit(result_or_error, replica, 0)
        time.sleep(0.7)
        assert "FunctionError" in result_or_error(replica, 1)
        assert other.result() == "fine"


def test_the_error_after_an_exit_has_the_last_output(javascript):
    replica = javascript("""
export function handle() {
  for (let n = 0; n < 5000; n++) console.error('line', n)
  process.exit(3)
}""")
    with pytest.raises(funker.FunctionCrashed) as caught:
        replica()
    assert caught.value.output_tail.endswith("line 4999\n")


def test_a_result_returned_just_before_an_exit_is_delivered(javascript):
    replica = javascript("""
import {spawn} from 'node:child_process'
let respond
export async function handle(exit) {
  if (!exit) return await new Promise((done) => { respond = done })
  while (!respond) await new Promise((done) => setTimeout(done, 5))
  spawn('sh', ['-c', `sleep 0.2; kill -CONT ${process.ppid}`], {detached: true, stdio: 'ignore'})
  process.kill(process.ppid, 'SIGSTOP') // a busy machine
  respond('fine')
  setTimeout(() => process.exit(3), 20)
  await new Promise(() => {})
}""")
    with ThreadPoolExecutor(1) as thread:
        other = thread.submit(result_or_error, replica, 0)
        assert "FunctionCrashed" in result_or_error(replica, 1)
        assert other.result() == "fine"


@pytest.mark.parametrize("event", ["SIGTERM", "beforeExit"])
def test_long_lived_javascript_can_finish_a_promise_at_shutdown(javascript, tmp_path, event):
    replica = javascript(
        """
        import {writeFile} from 'node:fs/promises'
        import {createServer} from 'node:net'
        import {setTimeout as sleep} from 'node:timers/promises'
        const pool = createServer().listen(0, '127.0.0.1')
        process.once(process.env.EVENT, async () => {
          await sleep(500)
          await writeFile(process.env.MARKER_FILE, 'closed')
          pool.close()
        })
        export const handle = () => 'ok'
        """,
        EVENT=event,
        MARKER_FILE=str(tmp_path / "marker"),
    )
    assert replica() == "ok"
    os.kill(replica.main_pid, signal.SIGTERM)
    assert replica.next_exit().status == 0
    assert (tmp_path / "marker").read_text() == "closed"


def test_a_long_lived_server_can_finish_its_work_at_shutdown(server, tmp_path):
    replica = server(MARKER_FILE=str(tmp_path / "marker"))
    assert result_or_error(replica, "a") == "a"
    os.kill(replica.main_pid, signal.SIGTERM)
    assert replica.next_exit().status == 0
    assert (tmp_path / "marker").read_text() == "closed"


@pytest.mark.parametrize("is_ready", [True, False], ids=["ready", "starting"])
def test_a_server_that_outlasts_its_stop_timeout_is_killed_and_that_is_logged(
    start_unisolated, connect_peer, is_ready
):
    code = "import signal; signal.signal(signal.SIGTERM, lambda *_: print('saving', flush=True))\n"
    code += "print('started', flush=True)\n"
    code += SERVER if is_ready else "while True: signal.pause()"
    replica = start_unisolated(
        "",
        FUNKER_COMMAND=json.dumps([sys.executable, "-c", code]),
        FUNKER_SERVER_PORT=str(free_port()),
        FUNKER_STOP_TIMEOUT="500ms",
    )
    replica.restarts = False
    until(lambda: "started" in replica.stdout())
    if is_ready:
        assert result_or_error(replica, "a") == "a"
    else:
        connect_peer(replica).wait_for_state("boot")  # the replica handles signals by now
    os.kill(replica.main_pid, signal.SIGTERM)
    assert replica.next_exit().status == 0
    assert "saving" in replica.stdout()
    assert "was killed, because it didn't exit within 0.5 s of SIGTERM" in replica.stderr()
