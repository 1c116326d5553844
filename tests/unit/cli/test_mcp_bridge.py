"""`funker mcp --stdio` against a server that misbehaves."""

from __future__ import annotations

import http.server
import json
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator

import pytest

JSON = {"content-type": "application/json"}
EVENTS = {"content-type": "text/event-stream"}
#: By method: the status, headers and body of the response, and what the client's error says.
RESPONSES = {
    "proxy error": (502, {}, "Bad Gateway", "status 502: Bad Gateway"),
    "redirect": (302, {"location": "/moved"}, "", "redirects to /moved"),
    "accepted": (202, {}, "", "status 202: no body"),
    "other JSON": (401, JSON, '{"error": "no token"}', "no token"),
    "truncated": (200, {**JSON, "content-length": "99"}, '{"jsonrpc"', "can't forward"),
    "empty stream": (200, EVENTS, ":\n\n", "ended without a response"),
    "truncated event": (200, EVENTS, 'data: {"jsonrpc"', "ended without a response"),
    "gateway's error": (429, JSON, '{"error": "queue_full", "message": "a", "hint": ""}', "429"),
    "no id": (413, JSON, '{"jsonrpc": "2.0",\n"error": {"message": "too large"}}', "too large"),
}
#: By method, Funker's code in the client's error. The server's own JSON-RPC error stays as it is.
CODES = {
    "proxy error": "router_unavailable",
    "redirect": "protocol_error",
    "accepted": "protocol_error",
    "other JSON": "protocol_error",
    "truncated": "router_unavailable",
    "empty stream": "router_unavailable",
    "truncated event": "router_unavailable",
    "gateway's error": "queue_full",
    "no id": None,
}


class Server(http.server.BaseHTTPRequestHandler):
    cancelled = threading.Event()

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        method = "proxy error" if isinstance(body, list) else body["method"]
        if method == "notifications/cancelled":
            self.cancelled.set()
        elif method == "slow":
            self.cancelled.wait(60)
        if method in RESPONSES:
            status, headers, text, _ = RESPONSES[method]
        else:
            result = json.dumps({"jsonrpc": "2.0", "id": body.get("id"), "result": {}}, indent=1)
            lines = "".join(f"data:{line}\r\n" for line in result.splitlines())
            status, headers, text = 200, EVENTS, f"{lines}\r\n"
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())


def start_bridge(port: int) -> subprocess.Popen:
    settings = {"FUNKER_MCP_URL": f"http://127.0.0.1:{port}", "FUNKER_TOKEN": "a"}
    command = [sys.executable, "-m", "funker.cli.main", "mcp", "--stdio"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    return subprocess.Popen(command, env=os.environ | settings, text=True, **pipes)


@pytest.fixture(scope="module")
def bridge() -> Iterator[subprocess.Popen]:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Server) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with start_bridge(server.server_port) as process:
            yield process
        server.shutdown()


def send_and_receive(bridge: subprocess.Popen, *messages: object):
    for message in messages:
        print(json.dumps(message), file=bridge.stdin, flush=True)
    return json.loads(bridge.stdout.readline())


@pytest.mark.parametrize("method", RESPONSES)
def test_a_request_without_a_response_gets_an_error_with_its_id(bridge, method):
    response = send_and_receive(bridge, {"id": method, "method": method})
    assert response["id"] == method
    assert RESPONSES[method][3] in response["error"]["message"]
    data = {"io.funker/error": {"code": CODES[method], "retry_safe": False}}
    assert response["error"].get("data") == (data if CODES[method] else None)


def test_a_request_that_was_not_sent_is_safe_to_retry():
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))
        with start_bridge(closed_port.getsockname()[1]) as bridge:
            response = send_and_receive(bridge, {"id": 1, "method": "ping"})
    details = {"code": "router_unavailable", "retry_safe": True}
    assert response["error"]["data"] == {"io.funker/error": details}


def test_an_invalid_request_gets_an_error_with_its_id(bridge):
    response = send_and_receive(
        bridge, {"id": 1, "method": "tools/call", "params": {"arguments": "{}"}}
    )
    assert (response["id"], response["error"]["code"]) == (1, -32602)
    assert response["error"]["data"]["io.funker/error"]["code"] == "bad_request"


def test_a_batch_gets_a_batch_of_errors(bridge):
    responses = send_and_receive(bridge, [{"id": 1, "method": "ping"}, {"id": 2, "method": "ping"}])
    assert [(response["id"], "error" in response) for response in responses] == [
        (1, True),
        (2, True),
    ]


def test_notifications_and_cancelled_requests_get_no_response(bridge):
    cancel = {"method": "notifications/cancelled", "params": {"requestId": 1}}
    messages = ({"method": "proxy error"}, {"id": 1, "method": "slow"}, cancel)
    assert send_and_receive(bridge, *messages, {"id": 2, "method": "ping"})["id"] == 2
    assert send_and_receive(bridge, {"id": 3, "method": "ping"})["id"] == 3
