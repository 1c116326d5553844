"""Reading a log from an engine that skips the node b, unless the log is followed."""

import contextlib
import json
import struct
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import Endpoint
from funker.backends.swarm.services import logs

SKIPPED = "incomplete log stream: node b is not available"


def frame(stream, text):
    return struct.pack(">BxxxL", stream, len(text)) + text.encode()


def line(node):
    details = f"com.docker.swarm.node.id={node},com.docker.swarm.task.id=task-{node}"
    return frame(1, f"2026-01-01T00:00:00.000000000Z {details} {node}")


def texts(state, followed, then):
    """Return the log, given b's state, the nodes that send when followed, and the stream's end."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            path, _, query = self.path.partition("?")
            if "follow=0" in query and state != "cut off":
                self.wfile.write(line("a") + frame(3, SKIPPED))
            elif "follow=" in query:
                self.follow()
            elif path.endswith("/nodes"):
                self.wfile.write(json.dumps([{"ID": "b", "Status": {"State": state}}]).encode())
            else:
                self.wfile.write(json.dumps({"ApiVersion": "1.51", "ID": path[-1]}).encode())

        def follow(self):
            with contextlib.suppress(OSError):
                self.wfile.write(b"".join(map(line, followed)))
                while then == "continues":
                    self.wfile.write(line("a"))
                    time.sleep(0.01)
                if then == "pauses":
                    self.rfile.read()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server, contextlib.ExitStack() as stack:
        Thread(target=server.serve_forever, args=[0.01]).start()
        stack.callback(server.shutdown)
        engine = Engine(Endpoint(f"tcp://127.0.0.1:{server.server_port}"))
        stack.callback(engine.close)
        service = {"ID": "s1", "Spec": {"Name": "add"}}
        lines = logs.read(engine, service, follow=False, tail=None, since=None)
        return [each.text for each in lines]


@pytest.mark.parametrize(
    ("state", "followed", "then", "expected"),
    [
        ("ready", "ab", "pauses", ["a", "b"]),
        ("ready", "a", "pauses", ["a", SKIPPED]),
        ("ready", "ab", "ends", ["a", "b", SKIPPED]),
        ("ready", "ab", "continues", ["a", "b", SKIPPED]),
        ("down", "ab", "pauses", ["a", SKIPPED]),
    ],
)
def test_the_engine_s_error_stays_unless_the_skipped_node_has_sent_its_log(
    monkeypatch, state, followed, then, expected
):
    monkeypatch.setattr(logs, "_PAUSE_S", 1.0)
    monkeypatch.setattr(logs, "_FOLLOW_TIMEOUT_S", 2.0)
    assert texts(state, followed, then) == expected


def test_a_node_that_never_responds_does_not_lose_the_lines_of_the_others(monkeypatch):
    monkeypatch.setattr(logs, "API_TIMEOUT_S", 1.0)
    error = "incomplete log: a node hasn't responded within 1 s"
    assert texts("cut off", "a", "pauses") == ["a", error]
