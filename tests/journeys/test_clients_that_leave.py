"""A model is loaded once, however its clients leave. `jobs cancel` and timeouts end a call."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import json
import secrets
import signal
import subprocess
import time

import pytest

import funker
from funker.deploy.keys import create_key
from funker_runtime.isolation.recycling import SERVER_STUCK_TIMEOUT_S, STUCK_TIMEOUT_S
from tests.command_line import FUNKER
from tests.processes import is_gone
from tests.waiting import WAIT_TIMEOUT_S, until

#: Like a model's C library, `os.system` returns to Python only at its end.
PYTHON = """
import os
def note(name):
    with open(os.environ["NOTES"] + "/" + name, "a") as file:
        print(os.getpid(), file=file)
def compute(tag):
    note(tag)
    os.system(f"until [ -e $NOTES/{tag}.go ]; do sleep 0.05; done")
note("loads")
"""
JAVASCRIPT = """
import {appendFileSync, existsSync} from 'node:fs'
const note = (name) => appendFileSync(`${process.env.NOTES}/${name}`, `${process.pid}\\n`)
note('loads')
export function handle({tag}) {
  note(tag)
  const never = new Int32Array(new SharedArrayBuffer(4))
  while (!existsSync(`${process.env.NOTES}/${tag}.go`)) Atomics.wait(never, 0, 0, 50)
}
"""
SERVER = """
import http.server, json
class Model(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(204)
        self.end_headers()
    def do_POST(self):
        compute(json.loads(self.rfile.read(int(self.headers["content-length"])))["tag"])
        self.do_GET()
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Model).serve_forever()
"""
PLAIN = PYTHON + "def handle(tag): compute(tag)"
#: The file, code and options of each kind of function.
KINDS = {
    "sequential": ("handler.py", PLAIN, ["--isolation=none"]),
    "threads": ("handler.py", PLAIN, ["--isolation=none", "--slots=2"]),
    "coroutine": (
        "handler.py",
        PYTHON + "async def handle(tag): compute(tag)",
        ["--isolation=none"],
    ),
    "generator": (
        "handler.py",
        PYTHON + "def handle(tag):\n    yield 'first'\n    compute(tag)",
        ["--isolation=none"],
    ),
    "javascript": ("handler.mjs", JAVASCRIPT, ["--isolation=none"]),
    "server": ("app.py", PYTHON + SERVER, ["--command=python3 app.py", "--port=8000"]),
    "process": ("handler.py", PLAIN, ["--isolation=process", "--preload"]),
}


class Model:
    """A deployed function, whose call computes until `finish`."""

    def __init__(self, platform, kind):
        self.platform = platform
        self.name = kind
        self.tag = f"call-{secrets.token_hex(4)}"
        self._notes = platform.sources / f"{kind}-notes"
        if not self._notes.exists():
            self._notes.mkdir()
            file, code, options = KINDS[kind]
            source = platform.sources / kind
            source.mkdir()
            (source / file).write_text(code)
            settings = ["--public", "--min=1", "--max=1", f"--env=NOTES={self._notes}"]
            if kind == "process":
                settings.append(f"--writable={self._notes}")
            platform.funker.ok(
                "deploy", "--reset", source, "--description=Computes.", *settings, *options
            )

    def loads(self):
        return len((self._notes / "loads").read_text().split())

    def until_computing(self):
        """Return the process that runs the call."""
        file = self._notes / self.tag
        return int(until(lambda: file.exists() and file.read_text(), "the call's start"))

    def finish(self):
        (self._notes / f"{self.tag}.go").touch()

    def post(self, path, body, **headers):
        address = self.platform.url.removeprefix("http://")
        connection = http.client.HTTPConnection(address, timeout=WAIT_TIMEOUT_S)
        connection.request(
            "POST", path, json.dumps(body), {"content-type": "application/json", **headers}
        )
        return contextlib.closing(connection)


@pytest.fixture
def model(local_platform, kind):
    model = Model(local_platform, kind)
    yield model
    model.finish()


def http_disconnect(model):
    with model.post(f"/function/{model.name}", {"tag": model.tag}):
        model.until_computing()


def http_deadline(model):
    with model.post(f"/function/{model.name}", {"tag": model.tag}, **{"x-timeout": "2s"}) as sent:
        assert sent.getresponse().status == 504


def mcp_disconnect(model, *, cancels=False):
    key = create_key(model.platform.backend, f"key-{model.tag}", call=[model.name], serve=[])
    headers = {"authorization": f"Bearer {key.token}", "mcp-session-id": "a"}
    params = {"name": model.name, "arguments": {"tag": model.tag}}
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    with model.post("/mcp", call, **headers) as sent:
        model.until_computing()
        if cancels:
            notice = {"method": "notifications/cancelled", "params": {"requestId": 1}}
            with model.post("/mcp", {"jsonrpc": "2.0", **notice}, **headers):
                assert b"result" not in sent.getresponse().read()


def mcp_cancellation(model):
    mcp_disconnect(model, cancels=True)


def cancelled_task(model):
    async def call():
        task = asyncio.create_task(funker.aio.call(model.name, tag=model.tag))
        await asyncio.to_thread(model.until_computing)
        task.cancel()
        await asyncio.wait([task])

    asyncio.run(call())


def sdk_deadline(model):
    with pytest.raises(funker.DeadlineExceeded):
        funker.function(model.name, deadline=2)(tag=model.tag)


def closed_stream(model):
    for _ in funker.stream(model.name, tag=model.tag):
        model.until_computing()
        break


def interrupted_command(model):
    command = [FUNKER, "call", model.name, f"tag={model.tag}"]
    with subprocess.Popen(command, env=model.platform.environ) as process:
        model.until_computing()
        process.send_signal(signal.SIGINT)


def until_stopped(model):
    def is_stopped():
        with model.platform.backend.controller() as router:
            return not router.functions()[model.name].inflight

    until(is_stopped, "the end of the call")


@pytest.mark.parametrize(
    ("kind", "leave"),
    [
        ("sequential", http_disconnect),
        ("sequential", sdk_deadline),
        ("sequential", mcp_cancellation),
        ("threads", cancelled_task),
        ("coroutine", mcp_disconnect),
        ("generator", closed_stream),
        ("generator", http_disconnect),
        ("javascript", interrupted_command),
        ("server", http_disconnect),
        ("server", http_deadline),
        ("server", cancelled_task),
        ("process", http_deadline),
    ],
)
def test_a_client_that_leaves_does_not_make_the_model_load_again(model, kind, leave):
    loads = model.loads()
    leave(model)
    model.until_computing()
    until_stopped(model)
    time.sleep(2 + (SERVER_STUCK_TIMEOUT_S if kind == "server" else STUCK_TIMEOUT_S))
    model.finish()
    funker.call(model.name, tag=model.tag)
    assert model.loads() == loads


@pytest.mark.parametrize("kind", ["sequential", "threads", "javascript"])
def test_jobs_cancel_ends_a_call_that_can_t_be_interrupted(model):
    job = funker.submit(model.name, tag=model.tag)
    pid = model.until_computing()
    assert model.platform.funker.ok("jobs", "cancel", job.id).stdout.strip() == "cancelled"
    assert is_gone(pid, within=20)


@pytest.mark.parametrize("kind", ["sequential", "coroutine"])
def test_the_timeout_ends_a_call_whose_client_has_left(model):
    started_at = time.monotonic()
    with pytest.raises(funker.DeadlineExceeded):
        funker.function(model.name, deadline=2, timeout=5)(tag=model.tag)
    pid = model.until_computing()
    assert is_gone(pid, within=20)
    assert time.monotonic() > started_at + 5
