"""Small servers and clients on loopback, for the tests with a real Traefik."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import http.client
import re
import socket
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

from tests.ports import free_port

TRAEFIK = "traefik=3.7.1"
HEALTH_PATH = "/_/health?from=traefik"
USERS = "ann:{SHA}" + base64.b64encode(hashlib.sha1(b"secret").digest()).decode()
LOGIN = {"Authorization": "Basic " + base64.b64encode(b"ann:secret").decode()}


class Server:
    """Responds with its name, and records the requests. It can stop and start again."""

    def __init__(self, name, respond=None):
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.requests = []
        self.health_checks = []
        self._respond = respond or (lambda _request: (200, name))
        self.start()

    def start(self):
        server = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                (server.health_checks if self.path == HEALTH_PATH else server.requests).append(self)
                status, body = server._respond(self)
                with contextlib.suppress(ConnectionError):  # a reload cancels health checks
                    self.send_response(status)
                    self.send_header("Content-Length", str(len(body.encode())))
                    self.end_headers()
                    self.wfile.write(body.encode())

            def log_message(self, *_):
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()

    def stop(self):
        self._server.shutdown()
        self._server.server_close()


class Response(NamedTuple):
    status: int
    body: str
    headers: http.client.HTTPMessage


def get(port, name, path="/", headers=None):
    """Send a request for the host `name.test`."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    with contextlib.closing(connection):
        connection.request("GET", path, headers={"Host": f"{name}.test"} | (headers or {}))
        response = connection.getresponse()
        return Response(response.status, response.read().decode(), response.headers)


def version_of(program):
    banner = subprocess.run([program, "version"], capture_output=True, text=True).stdout
    return tuple(map(int, re.search(r"(\d+)\.(\d+)\.(\d+)", banner).groups()))


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
