"""A web app that takes as long as it is asked to, and responds with the address of its peer.

    slow_server.py PORT         a server that dies at once on SIGTERM
    gunicorn slow_server:app    the same app for a server that stops gracefully

The body of a POST request is its duration in seconds. A GET request gets its response at once.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


def app(environ: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    time.sleep(float(environ["wsgi.input"].read() or 0))
    body = environ["REMOTE_ADDR"].encode()
    start_response("200 OK", [("content-length", str(len(body)))])
    return [body]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    # Otherwise the body would wait for the acknowledgement of the headers.
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        time.sleep(float(self.rfile.read(int(self.headers["content-length"]))))
        self.do_GET()

    def do_GET(self) -> None:
        body = self.client_address[0].encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def server_bind(self) -> None:
        # The inherited method also looks up the host's name, which would delay the start.
        self.socket.bind(self.server_address)


if __name__ == "__main__":
    Server(("", int(sys.argv[1])), Handler).serve_forever()
