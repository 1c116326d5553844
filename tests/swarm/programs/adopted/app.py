"""A web server that knows nothing of Funker. On SIGTERM, it finishes its requests and exits.

/sleep?SECONDS  responds after that time
/hold           sends a line, and another once the file /tmp/finish exists
/sql            runs the request's body with psql
/order?KEY      records the key in the soak test's ledger
/auth           accepts only the user `ada`, for Traefik's forwardauth
/unavailable    responds with 503
/health         responds with 500 while the file /tmp/sick exists
/file?PATH      writes a POST's body to a file, and responds with the file
/ws             a WebSocket that echoes short messages

VERSION        is part of each response. With `broken`, it never listens, and fails at /tmp/finish
START_DELAY_S  the time until it listens
START_FILE     a file that it writes at each start
REQUEST_LOG    a file that gets each request's target
"""

import base64
import hashlib
import importlib
import json
import os
import signal
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

LOGIN = "Basic " + base64.b64encode(b"ada:secret").decode()
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        if log := os.environ.get("REQUEST_LOG"):
            with open(log, "a") as file:
                print(self.path, file=file)
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        path, _, query = self.path.partition("?")
        with server.lock:
            server.active += 1
        try:
            self.route(path, query, body)
        finally:
            with server.lock:
                server.active -= 1

    def do_POST(self):
        self.do_GET()

    def route(self, path, query, body):
        if path == "/ws":
            self.echo()
        elif path == "/hold":
            self.respond(200, self.identity(), more=len(b"finished"))
            wait_for_finish()
            self.wfile.write(b"finished")
        elif path == "/sql":
            psql = ["psql", "-h", os.environ["DB_HOST"], "-U", "postgres", "-qAtc", body.decode()]
            self.respond(200, subprocess.check_output(psql))
        elif path == "/order":
            importlib.import_module("notes").begin(query)
            time.sleep(0.5)
            self.respond(200, query.encode())
        elif path == "/auth":
            self.respond(200 if self.headers["authorization"] == LOGIN else 401, b"")
        elif path == "/health":
            self.respond(500 if Path("/tmp/sick").exists() else 200, b"")
        elif path == "/file":
            if body:
                Path(query).write_bytes(body)
            is_there = Path(query).exists()
            self.respond(200 if is_there else 404, Path(query).read_bytes() if is_there else b"")
        elif path == "/unavailable":
            self.respond(503, b"")
        else:
            time.sleep(float(query) if path == "/sleep" else 0)
            self.respond(200, self.identity())

    def identity(self):
        fields = {
            "task": os.environ["TASK"],
            "version": os.environ.get("VERSION", ""),
            "peer": self.headers["x-peer"] or self.client_address[0],
        }
        return json.dumps(fields).encode() + b"\n"

    def respond(self, status, body, more=0):
        self.send_response(status)
        self.send_header("content-length", str(len(body) + more))
        # Traefik buffers other responses of a known length.
        self.send_header("content-type", "text/event-stream" if more else "text/plain")
        self.end_headers()
        self.wfile.write(body)

    def echo(self):
        digest = hashlib.sha1((self.headers["sec-websocket-key"] + WEBSOCKET_GUID).encode())
        self.send_response(101)
        self.send_header("upgrade", "websocket")
        self.send_header("connection", "upgrade")
        self.send_header("sec-websocket-accept", base64.b64encode(digest.digest()).decode())
        self.end_headers()
        self.close_connection = True
        while head := self.rfile.read(6):
            mask = head[2:]
            masked = self.rfile.read(head[1] & 0x7F)
            payload = bytes(byte ^ mask[index % 4] for index, byte in enumerate(masked))
            self.wfile.write(bytes([head[0], len(payload)]) + payload)
            if head[0] & 0x0F == 8:  # a close frame
                return

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128
    lock = threading.Lock()
    active = 0


def wait_for_finish():
    while not Path("/tmp/finish").exists():
        time.sleep(0.1)


if os.environ.get("VERSION") == "broken":
    wait_for_finish()
    sys.exit("this version is broken")
if start_file := os.environ.get("START_FILE"):
    Path(start_file).write_text("written at each start")
time.sleep(float(os.environ.get("START_DELAY_S", "0")))
server = Server(("", 8000), Handler)
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
Path("/tmp/ready").touch()
server.serve_forever()
server.socket.close()
while server.active:
    time.sleep(0.05)
