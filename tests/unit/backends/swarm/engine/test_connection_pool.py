"""A long-running process holds few connections to the engine."""

import socketserver
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler

import pytest

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import endpoint
from tests.waiting import until


class Api(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        self.server.connections.add(self)
        super().handle()
        self.server.connections.remove(self)

    def do_GET(self):
        body = b'{"ApiVersion": "1.45"}'
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # the path of a Unix socket has at most 107 bytes
    with socketserver.ThreadingUnixStreamServer("engine", Api) as server:
        server.connections = set()
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@pytest.fixture
def engine(server):
    environ = {"DOCKER_HOST": "unix:///proc/self/cwd/engine"}
    with closing(Engine(endpoint(None, environ))) as engine:
        yield engine


def test_requests_for_different_urls_share_a_connection(server, engine):
    for number in range(30):
        engine.api.inspect_service(f"service-{number}")

    until(lambda: len(server.connections) == 1)


def test_the_connections_of_finished_threads_are_closed(server, engine):
    for _ in range(5):
        thread = threading.Thread(target=lambda: engine.api.inspect_service("add"))
        thread.start()
        thread.join()

    until(lambda: len(server.connections) == 1)
