"""Which limits on slow clients apply to the port for reverse proxies."""

import http.client
import json
import socket
import subprocess
import sys
import time
from contextlib import closing

import pytest

from funker.protocol.upstreams import Upstream, UpstreamReport, UpstreamTask
from tests.integration.gateway.conftest import WEB_SERVER, send_catalogue
from tests.ports import free_port
from tests.waiting import SHORT_TIMEOUT_S, until

TIMEOUT_S = 0.3
PAUSE_S = 5 * TIMEOUT_S
HOST = "app.example.com"
#: More than all buffers hold.
DOWNLOAD_BYTES = 50_000_000


@pytest.fixture
def server_port():
    port = free_port()
    command = [sys.executable, "-c", WEB_SERVER]
    with subprocess.Popen(command, env={"PORT": str(port)}) as server:
        yield port
        server.kill()


@pytest.fixture
def proxy(router, start_gateway, gateway_key, server_port):
    """A connection to the proxy port of a gateway with short timeouts, and an adopted service."""
    upstream = Upstream(port=server_port, subnets=["127.0.0.0/8"], hosts=[HOST])
    task = UpstreamTask("task", "app.1.task", "node", "127.0.0.1", is_running=True)
    summary = {"kind": "web", "hosts": [HOST], "needs": []}
    report = UpstreamReport(upstream, [task]).to_json()
    key_file, key = gateway_key
    send_catalogue(router, [key], app={"adopted": summary, "upstream": report})
    port = free_port()
    start_gateway(
        FUNKER_KEY_FILE=key_file,
        FUNKER_PROXY_HTTP=f"127.0.0.1:{port}",
        **{
            "connection.WRITE_TIMEOUT_S": TIMEOUT_S,
            "parser.READ_TIMEOUT_S": TIMEOUT_S,
            "server.TICK_INTERVAL_S": 0.05,
        },
    )
    with closing(http.client.HTTPConnection("127.0.0.1", port, SHORT_TIMEOUT_S)) as connection:

        def is_served():
            connection.request("GET", "/", headers={"host": HOST})
            response = connection.getresponse()
            response.read()
            return response.status == 200

        until(is_served)
        yield connection


def test_a_download_may_pause(proxy):
    proxy.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    proxy.request("GET", f"/long?{DOWNLOAD_BYTES}", headers={"host": HOST})
    response = proxy.getresponse()
    time.sleep(PAUSE_S)
    assert len(response.read()) == DOWNLOAD_BYTES


def test_an_upload_may_pause(proxy):
    def body():
        yield b"first"
        time.sleep(PAUSE_S)
        yield b"last"

    proxy.request("PUT", "/", body(), headers={"host": HOST})
    assert json.load(proxy.getresponse())["size"] == len(b"firstlast")


def test_headers_may_not_pause(proxy):
    proxy.sock.sendall(b"GET / HTTP/1.1\r\n")
    assert proxy.sock.recv(1024).startswith(b"HTTP/1.1 408 ")
