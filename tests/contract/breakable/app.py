"""A web server that starts with the fault in $WORLD/fault, unless its version is exempt."""

import json
import os
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

TOKEN = Path(os.environ.get("TOKEN_FILE", "/run/secrets/token")).read_text()
#: Differs after each kind of change, except a key rotation.
IDENTITY = f"{os.environ['VERSION']} {TOKEN} {os.environ['FUNKER_FUNCTION_IMAGE']}"


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = json.dumps(IDENTITY).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST  # noqa: N815

    def log_message(self, *_):
        pass


world = json.loads(Path(os.environ["WORLD"], "fault").read_text())
fault = "" if world["spared"] == IDENTITY else world["fault"]
if fault == "crash at import":
    raise SystemExit("the database refuses the password")
if fault == "hang":
    time.sleep(3600)
if fault == "crash after 5 s":
    threading.Timer(5, os._exit, [7]).start()
port = 0 if fault == "wrong port" else int(os.environ["PORT"])
ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()
