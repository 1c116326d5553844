"""The HTTP endpoints. Unencrypted keys are only served on a Unix socket in Caddy's volume."""

from __future__ import annotations

import contextlib
import json
import re
import socketserver
import time
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from urllib.parse import parse_qsl

from funker.certificates import STATUS_PATH
from funker.certificates.orders import Orders
from funker.certificates.replication import COPY_PATH, Replicator

#: Enough for the index of 10,000 certificates.
_MAX_REQUEST_BYTES = 2 * 2**20
_is_host_name = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*", re.ASCII).fullmatch


class _Handler(BaseHTTPRequestHandler):
    timeout = 10.0

    def reply(self, status: int, body: bytes = b"") -> None:
        with contextlib.suppress(ConnectionError):  # the client has timed out
            self.send_response(status)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Suppress the access log."""


class _TcpServer(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128


class _UnixServer(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True
    request_queue_size = 128


def for_peers(address: tuple[str, int], replicator: Replicator) -> socketserver.TCPServer:
    class Handler(_Handler):
        def do_GET(self) -> None:
            if self.path == STATUS_PATH:
                status = {"copied_from": sorted(replicator.copied_from)}
                self.reply(200, json.dumps(status).encode())
            else:
                self.reply(404)

        def do_POST(self) -> None:
            try:
                size = int(self.headers.get("content-length", 0))
                if self.path == COPY_PATH and 0 < size <= _MAX_REQUEST_BYTES:
                    self.reply(200, replicator.respond(self.rfile.read(size)))
                else:
                    self.reply(400)
            except ValueError:
                self.reply(403)
            except OSError:
                self.reply(500)

    return _TcpServer(address, Handler)


def for_caddy(socket_path: Path, orders: Orders) -> socketserver.TCPServer:
    class Handler(_Handler):
        def do_GET(self) -> None:
            path, _, query = self.path.partition("?")
            parameters = dict(parse_qsl(query))
            name = parameters.get("domain" if path == "/ask" else "server_name", "").lower()
            if not _is_host_name(name):
                self.reply(400)
            elif path == "/ask":
                self.reply(200 if orders.may_order(name, now=time.monotonic()) else 403)
            else:
                pem = orders.obtain(name)
                self.reply(200 if pem else 404, pem.encode())  # after a 204, Caddy would order

    socket_path.unlink(missing_ok=True)
    return _UnixServer(str(socket_path), Handler)
