"""A function that returns, fails, sleeps or crashes, depending on its argument `act`."""

from __future__ import annotations

import os
import tempfile
import time
from pathlib import Path
from typing import Any

import funker

SEEN: list[str] = []


def handle(act: Any = "echo", **given: Any) -> Any:
    if isinstance(act, bytes):
        return act
    print(given.get("mark", act), flush=True)
    match act:
        case "answer":
            return given["value"]
        case "call":
            return funker.call(given["name"], **given["arguments"])
        case "abort":
            os.abort()
        case "raise":
            raise LookupError("nothing is there")
        case "group":
            raise ExceptionGroup("several", [ValueError("one"), KeyError("two")])
        case "loop":
            while True:
                pass
        case "sleep":
            time.sleep(given["seconds"])
        case "object":
            return object()
        case "bytes":
            return b"x" * given["count"]
        case "print":
            print("é" * given["count"], flush=True)
        case "variables":
            return {name: os.environ.get(name) for name in given["names"]}
        case "read":
            return Path(os.environ.get(given["variable"], given["path"])).read_text()
        case "remember":
            SEEN.append(given["word"])
            trace_file = Path(tempfile.gettempdir(), "contract-notes")
            with trace_file.open("a") as file:
                file.write(given["word"])
            os.environ["CONTRACT_WORD"] = given["word"]
            return [SEEN, trace_file.read_text()]
    return given


def strict(act: Any = "echo", *, count: int = 0) -> Any:
    """Like `handle`, but with only these arguments."""
    return handle(act, count=count)


def other(value: Any = None) -> Any:
    """Another callable of the same file."""
    return {"other": value}
