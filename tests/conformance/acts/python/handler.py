"""The handler of the suite: acts by the call's `do`. Returns bodies other than JSON unchanged."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

call_count = 0


def report(text: str) -> None:
    """Report to the test, over a socket because a call may have no writable file."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.sendto(text.encode(), ("127.0.0.1", int(os.environ["REPORT_PORT"])))


def stream_chunks(count: int, file: str = "", *, fail: bool = False) -> Iterator[str]:
    """Yield text; the second chunk waits for the test."""
    for n in range(count):
        while n and file and not Path(file).exists():
            time.sleep(0.01)
        yield f"part {n}\n"
    if fail:
        raise LookupError("no more")


def handle(do: Any = "echo", **arguments: Any) -> Any:
    global call_count
    if not isinstance(do, str):
        return do
    report(f"ran {do}")
    match do:
        case "text":
            return arguments["text"]
        case "bytes":
            return b"x" * arguments["count"]
        case "null":
            return None
        case "count":
            call_count += 1
            return call_count
        case "pid":
            return os.getpid()
        case "raise":
            raise LookupError("nothing is there")
        case "nan":
            return {"x": float("nan")}
        case "exit":
            print("about to leave", file=sys.stderr)
            os._exit(arguments["status"])
        case "abort":
            print("on stdout", flush=True)
            print("on stderr", file=sys.stderr, flush=True)
            os.abort()
        case "loop":
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
            while True:
                pass
        case "sleep":
            time.sleep(arguments["seconds"])
        case "wait":  # until the test continues
            while not Path(arguments["file"]).exists():
                time.sleep(0.01)
            report("waited")
            return "waited"
        case "child":
            child = subprocess.Popen(["sleep", "60"])
            if arguments.get("hang"):
                report(f"child {child.pid}")
                time.sleep(60)
            return child.pid
        case "daemon":  # leaves its group and its parent
            command = "sleep 60 > /dev/null 2>&1 & echo $!"
            return int(subprocess.check_output(["setsid", "sh", "-c", command]))
        case "descriptors":
            return int(subprocess.check_output(["sh", "-c", "ulimit -n"]))
        case "scratch":
            Path("made").write_text("here")
            return f"{tempfile.gettempdir()}\n{Path.cwd()}"
        case "parts":
            return stream_chunks(**arguments)
        case "items":
            return ({"n": n} for n in range(arguments["count"]))
        case "print":
            print(arguments["text"], flush=True)
            return "printed"
    return arguments
