"""Real HTTP and SMTP servers that record the notifications and heartbeats that they receive."""

from __future__ import annotations

import contextlib
import email
import email.policy
import json
import socket
import threading
import time
from collections.abc import Iterator
from email.message import EmailMessage
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple

from docker import DockerClient

from tests.ports import free_port

#: Stands for the credentials in a URL. It must appear in no output, log or label.
SECRET = "S3cretT0ken"


class Received(NamedTuple):
    at: float
    path: str
    headers: dict[str, str]
    body: bytes

    @property
    def json(self):
        return json.loads(self.body)


class Webhook(ThreadingHTTPServer):
    """Responds to each request with `status`, and records those that it has accepted."""

    def __init__(self, host: str) -> None:
        super().__init__((host, 0), _Handler)
        self.status = 200
        self.received: list[Received] = []
        self.address = f"{host}:{self.server_port}"
        self.url = f"http://{self.address}/hook/{SECRET}"
        self.heartbeat_url = f"http://{self.address}/ping/{SECRET}"

    @property
    def messages(self) -> list[str]:
        return [request.json["message"] for request in self.received if request.body]

    @property
    def heartbeats(self) -> int:
        return sum(request.path.startswith("/ping/") for request in self.received)


class _Handler(BaseHTTPRequestHandler):
    server: Webhook

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        status = self.server.status
        if status == 200:
            self.server.received.append(Received(time.time(), self.path, dict(self.headers), body))
        self.send_response(status)
        self.send_header("content-length", "2")
        if status == 301:
            self.send_header("location", "/moved")
        self.end_headers()
        self.wfile.write(b"ok")

    def do_GET(self) -> None:
        if self.path == "/moved":
            self.send_response(200)
            self.end_headers()
        else:
            self.do_POST()

    def log_message(self, *_) -> None:
        pass


@contextlib.contextmanager
def webhook(host: str = "127.0.0.1") -> Iterator[Webhook]:
    with Webhook(host) as server:
        thread = threading.Thread(target=server.serve_forever, args=[0.05])
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


def address_for_containers(engine: DockerClient) -> str:
    """Return this machine's address on the network of the tests' swarm."""
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect((engine.info()["Swarm"]["NodeAddr"], 9))  # selects a route, sends nothing
        return str(probe.getsockname()[0])


class Mailbox:
    def __init__(self) -> None:
        self.port = free_port()
        self.url = f"mailto://127.0.0.1:{self.port}?from=funker@example.com&to=ops@example.com"
        self.mails: list[EmailMessage] = []
        self.response = "250 OK"

    async def handle_DATA(self, _server: object, _session: object, envelope: Any) -> str:  # noqa: N802
        if self.response != "250 OK":
            return self.response
        self.mails.append(email.message_from_bytes(envelope.content, policy=email.policy.default))
        return "250 OK"


@contextlib.contextmanager
def mailbox() -> Iterator[Mailbox]:
    from aiosmtpd.controller import Controller

    box = Mailbox()
    server = Controller(box, hostname="127.0.0.1", port=box.port, ready_timeout=90)
    server.start()
    try:
        yield box
    finally:
        server.stop()
