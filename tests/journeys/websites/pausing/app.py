"""A web app that files in DATA pause or break, and that notices if it runs beside its migration."""

import fcntl
import os
import signal
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

DATA = Path(os.environ["DATA"])
VERSION = os.environ["VERSION"]


def step(name):
    event = f"{name} {VERSION}"
    with (DATA / "events").open("a") as file:
        print(event, file=file)
    while (DATA / f"pause {event}").exists():
        time.sleep(0.2)
    if (DATA / f"fail {event}").exists():
        sys.exit(f"{event} has failed")


def stop(*_):
    step("stop")
    os._exit(0)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", str(len(VERSION)))
        self.end_headers()
        self.wfile.write(VERSION.encode())


is_migration = "migrate" in sys.argv
lock = (DATA / "lock").open("w")
try:
    fcntl.flock(lock, (fcntl.LOCK_EX if is_migration else fcntl.LOCK_SH) | fcntl.LOCK_NB)
except BlockingIOError:
    step("overlap")
if is_migration:
    step("migrate")
elif "work" in sys.argv:
    step("work")
    signal.pause()
else:
    step("start")
    signal.signal(signal.SIGTERM, stop)
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
