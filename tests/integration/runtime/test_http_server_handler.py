"""HTTP servers as functions, like images for OpenFaaS."""

from __future__ import annotations

import json
import socket
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

import funker
from funker.cli.exit_codes import describe
from funker.protocol.messages import Pong
from tests.integration.conftest import free_port
from tests.integration.runtime.test_http import HTTP, outcome

#: Acts on the URL, or echoes the request. It is healthy from the second health check on.
SERVER = """
import http.server, json, os

print("starting", flush=True)
health_checks = []


class Handler(http.server.BaseHTTPRequestHandler):
    def handle_any(self):
        if self.path == "/_/health":
            health_checks.append(self.path)
            return self.respond(200 if len(health_checks) > 1 else 503, b"")
        body = self.rfile.read(int(self.headers["content-length"]))
        if "die" in self.path:
            print("dying", flush=True)
            os._exit(3)
        if "silent" in self.path:
            self.close_connection = True
            return
        if "large" in self.path:
            return self.respond(200, bytes(2_000_000))
        if "fail" in self.path or body == b'"fail"':
            return self.respond(500, b"no luck")
        seen = [self.command, self.path, self.headers["x-name"], body.decode(), len(health_checks)]
        self.respond(201, json.dumps(seen).encode(), "application/json")
        print("answered", flush=True)

    do_GET = do_POST = do_PATCH = handle_any

    def respond(self, status, body, kind="text/plain"):
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Set-Cookie", "a=1")
        self.send_header("Set-Cookie", "b=2")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


address = "127.0.0.1", int(os.environ["FUNKER_SERVER_PORT"])
http.server.HTTPServer(address, Handler).serve_forever()
"""


@pytest.fixture
def server(start_replica):
    """A function from an HTTP server: server(code, **variables)."""

    def start(code=SERVER, **variables):
        command = json.dumps([sys.executable, "-c", code])
        port = {"FUNKER_SERVER_PORT": str(free_port())}
        return start_replica("", FUNKER_COMMAND=command, **port | variables)

    return start


def test_a_request_goes_to_the_server_and_its_response_back(server, connect_peer):
    replica = server()
    result = outcome(connect_peer(replica), http={**HTTP, "method": "PATCH"}, body=b"body")
    name = "José".encode().decode("latin-1")  # http.server decodes bytes like this
    url = f"{HTTP['path']}?{HTTP['query']}"
    assert json.loads(result.body) == ["PATCH", url, name, "body", 2]
    assert result.content_type == "application/json"
    assert result.http["status"] == 201
    assert [header for header in result.http["headers"] if header[0] != "server"] == [
        ["set-cookie", "a=1"],
        ["set-cookie", "b=2"],
    ]


def test_a_head_response_has_the_server_s_content_length(server, connect_peer):
    code = SERVER.replace("do_GET =", "do_HEAD = do_GET =").replace(
        "self.wfile.write(body)", "self.command == 'HEAD' or self.wfile.write(body)"
    )
    result = outcome(
        connect_peer(server(code)), http={**HTTP, "method": "HEAD", "path": "/large"}, body=b""
    )
    assert (result.body, dict(result.http["headers"])["content-length"]) == (b"", "2000000")


def test_a_server_that_wants_the_replica_s_own_port_gets_another(server):
    port = str(free_port())
    replica = server(FUNKER_SERVER_PORT=port, FUNKER_LISTEN=f"tcp://127.0.0.1:{port}")
    replica.address = f"127.0.0.1:{port}"
    assert replica(x=1)[0] == "POST"


def test_replicas_that_start_together_have_a_port_each(server):
    port = str(free_port())
    late = f"import time; time.sleep(0.5)\n{SERVER}"
    replicas = [server(late, FUNKER_SERVER_PORT=port) for _ in range(3)]
    with ThreadPoolExecutor(3) as threads:
        methods = [result[0] for result in threads.map(lambda replica: replica(x=1), replicas)]
    assert methods == ["POST"] * 3
    assert not any("in use" in replica.stderr() for replica in replicas)


def test_the_error_for_a_taken_port_tells_the_server_to_use_the_port_variable(server, connect_peer):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        fixed = SERVER.replace('int(os.environ["FUNKER_SERVER_PORT"])', str(port))
        failed: Pong = connect_peer(server(fixed, FUNKER_SERVER_PORT=str(port))).wait_for_state(
            "failed"
        )
    lines = dict(describe(funker.InitFailed(failed.message, traceback=failed.traceback)))
    assert "has to listen on the port in the variable PORT" in lines["hint"]


def test_any_call_is_a_post_and_each_has_a_server_of_its_own(server):
    replica = server()
    assert replica(x=1) == ["POST", "/", None, '{"x":1}', 2]
    assert replica.next_exit().status == 0
    assert replica(x=2) == ["POST", "/", None, '{"x":2}', 2]


def test_an_error_s_status_is_a_response_over_http_and_else_an_error(server, connect_peer):
    replica = server()
    result = outcome(connect_peer(replica), http={**HTTP, "path": "/fail"}, body=b"")
    assert (result.http["status"], result.body) == (500, b"no luck")
    with pytest.raises(funker.FunctionError, match="responded with status 500: no luck"):
        replica.function()("fail")


@pytest.mark.parametrize(
    ("path", "code", "message"),
    [
        ("/die", "function_crashed", "exited with status 3"),
        ("/silent", "function_error", "the server sent no response"),
        ("/large", "payload_too_large", "the limit is 1000000"),
    ],
)
def test_a_call_fails_if_the_server_gives_no_usable_response(
    server, connect_peer, path, code, message
):
    replica = server(FUNKER_MAX_BODY="1000000")
    error = outcome(connect_peer(replica), http={**HTTP, "path": path}, body=b"")
    assert error.code == code
    assert message in error.message


def test_the_last_output_of_a_server_is_in_the_call_s_log(server):
    replica = server(FUNKER_LOG="json")
    replica()
    replica.next_exit()
    replica.restarts = False
    lines = [json.loads(line) for line in replica.stdout().splitlines()]
    assert [(line["text"], bool(line["call"])) for line in lines][:2] == [
        ("starting", False),
        ("answered", True),
    ]


def test_the_server_behind_a_watchdog_is_waited_for(server):
    port = free_port()
    behind = f"""
import threading, time

def later():
    time.sleep(0.3)
    listening.append(socket.create_server(("127.0.0.1", {port})))

import socket
listening = []
threading.Thread(target=later, daemon=True).start()
"""
    code = behind + SERVER.replace("len(health_checks)]", "len(listening)]")
    replica = server(code, http_upstream_url=f"http://127.0.0.1:{port}")
    assert replica()[-1] == 1


@pytest.mark.parametrize(
    ("code", "variables", "why"),
    [
        ("print('no luck'); raise SystemExit(3)", {}, "exited with status 3"),
        (SERVER, {"FUNKER_ISOLATION": "process"}, "HTTP servers can't share a port"),
        (SERVER, {"FUNKER_SERVER_PORT": "http"}, "expected a port such as 8080, got 'http'"),
    ],
)
def test_callers_learn_why_a_server_can_t_start(server, connect_peer, code, variables, why):
    failed: Pong = connect_peer(server(code, **variables)).wait_for_state("failed")
    assert why in failed.message
