"""The empty function for servers that give each request a fresh process.

As a program, it is the standard library's forking server: fresh_hello.py PORT.
"""

import sys
from collections.abc import Callable, Iterable
from http.server import BaseHTTPRequestHandler, HTTPServer
from socketserver import ForkingMixIn
from typing import Any
from urllib.parse import parse_qs

from benchmarks.rivals.apps import handlers

_queries: list[str] = []


def respond(query: str) -> bytes:
    """A process that gets a second request returns a wrong body, which fails the benchmark."""
    _queries.append(query)
    return handlers.empty(parse_qs(query)["name"][0]).encode() if len(_queries) == 1 else b"reused"


def app(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterable[bytes]:
    body = respond(environ["QUERY_STRING"])
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = respond(self.path.partition("?")[2])
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(ForkingMixIn, HTTPServer):
    request_queue_size = 128


if __name__ == "__main__":
    Server(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
