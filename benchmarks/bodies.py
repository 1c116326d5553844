"""Measures a job with a large body beside the same call, and a large file beside plain HTTP.

All processes run on this machine, with `isolation: none`. CPU time is that of the controller and
the replica. The file's floor is `http.server`, which writes an upload to disk and serves it again.
"""

from __future__ import annotations

import contextlib
import http.client
import os
import shutil
import tempfile
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from unittest import mock

import funker
from benchmarks.programs.usage import tree
from benchmarks.report import Report, at_most, at_most_times, main, percentile
from benchmarks.rig.local import LocalRig
from benchmarks.rig.processes import cpu_seconds

HANDLER = """
import funker

def handle(data):
    if not isinstance(data, funker.File):
        return data
    with data.open() as stream:
        return sum(len(chunk) for chunk in iter(lambda: stream.read(2**20), b""))
"""
BODY_BYTES = 16_000_000
TURNS = 5
MIB = 2**20


def measure(report: Report, *, file_mib: int) -> None:
    with LocalRig() as rig, mock.patch.dict(os.environ, rig.environment):
        rig.deploy("echo", HANDLER, "--isolation=none", "--replicas=1", "--timeout=10m")
        large_file(report, rig, file_mib)  # first, because large bodies raise the peaks of memory
        large_job(report, rig)


def large_job(report: Report, rig: LocalRig) -> None:
    echo = funker.function("echo")
    body = os.urandom(BODY_BYTES)

    def cpu_ms(work: Callable[[], object]) -> float:
        before = cpu_seconds(rig.agent_pid)
        if work() != body:
            raise RuntimeError("the result differs from the input")
        return 1000 * (cpu_seconds(rig.agent_pid) - before)

    floor = percentile([cpu_ms(lambda: echo(body)) for _ in range(TURNS)], 50)
    before = sum(_counters(rig.agent_pid, "io", "write_bytes").values())
    ours = percentile([cpu_ms(lambda: echo.submit(body).result()) for _ in range(TURNS)], 50)
    written = sum(_counters(rig.agent_pid, "io", "write_bytes").values()) - before
    name = "CPU time of a job with 16 MB in and out"
    report.add(name, ours, "ms", floor=floor, floor_is="a call", target=at_most_times(2, floor))
    ratio = written / (2 * BODY_BYTES * TURNS)
    report.add("written for each byte of it", ratio, "bytes", target=at_most(3, "3 bytes"))


def large_file(report: Report, rig: LocalRig, mib: int) -> None:
    echo = funker.function("echo")
    echo(funker.File(b"warms up"))
    with tempfile.TemporaryDirectory(prefix="funker-bench-") as directory:
        path = Path(directory, "file")
        with path.open("wb") as file:
            file.writelines([os.urandom(MIB)] * mib)
            file.flush()
            os.fsync(file.fileno())
        floor = _plain_http(path)
        before = _counters(os.getpid(), "status", "VmHWM")
        before |= _counters(rig.agent_pid, "status", "VmHWM")
        started = time.monotonic()
        if echo(funker.File(path)) != mib * MIB:
            raise RuntimeError("the handler hasn't read the whole file")
        seconds = time.monotonic() - started
    after = _counters(os.getpid(), "status", "VmHWM") | _counters(rig.agent_pid, "status", "VmHWM")
    name = f"a file of {mib} MiB from a client to a handler"
    report.add(name, seconds, "s", floor=floor, floor_is="HTTP", target=at_most_times(2, floor))
    growth_mb = max(kib - before.get(pid, 0) for pid, kib in after.items()) * 1024 / 1e6
    report.add("most memory added to a process", growth_mb, "MB", target=at_most(100, "100 MB"))


def _plain_http(path: Path) -> float:
    """Return the seconds to upload a file durably, and to download it."""
    copy = path.with_name("copy")
    size = path.stat().st_size

    class Handler(BaseHTTPRequestHandler):
        def do_PUT(self) -> None:
            with copy.open("wb") as file:
                file.writelines(self.rfile.read(MIB) for _ in range(size // MIB))
                file.flush()
                os.fsync(file.fileno())
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")

        def do_GET(self) -> None:
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
            with copy.open("rb") as file:
                shutil.copyfileobj(file, self.wfile, MIB)

    with HTTPServer(("127.0.0.1", 0), Handler) as server, path.open("rb") as source:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        started = time.monotonic()
        for method, body, length in (("PUT", source, size), ("GET", None, 0)):
            client = http.client.HTTPConnection("127.0.0.1", server.server_port, blocksize=MIB)
            with contextlib.closing(client):
                client.request(method, "/", body, {"Content-Length": str(length)})
                response = client.getresponse()
                while response.read(MIB):
                    pass
        seconds = time.monotonic() - started
        server.shutdown()
    return seconds


def _counters(pid: int, file: str, name: str) -> dict[int, int]:
    """Return a number from a file in /proc, for a process and each of its descendants."""
    counters = {}
    for each in tree(pid):
        with contextlib.suppress(OSError, IndexError):  # the process has exited
            text = Path(f"/proc/{each}/{file}").read_text()
            counters[each] = int(text.partition(f"{name}:")[2].split()[0])
    return counters


if __name__ == "__main__":
    main("bodies", measure, file_mib=1024)
