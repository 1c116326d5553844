"""A web server that reports its version. FAULT makes it fail in one of three ways."""

import json
import os
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

FAULT = os.environ.get("FAULT", "")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        fields = {
            "version": int(os.environ["VERSION"]),
            "access": os.environ["ACCESS"],
            "email": self.headers.get("X-Forwarded-Email"),
        }
        body = json.dumps(fields).encode()
        self.send_response(500 if FAULT == "errors" and self.path == "/hook" else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


if FAULT == "no start":
    time.sleep(2)
    raise SystemExit("the database refuses the password")
if FAULT.startswith("crash after "):
    threading.Timer(float(FAULT.split()[-1]), os._exit, [7]).start()
time.sleep(float(os.environ.get("START_S", "0")))
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
