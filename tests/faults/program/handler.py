"""The function under load: records each run, sleeps, and returns a result."""

from __future__ import annotations

import asyncio
import json
import os
import time
from collections.abc import Iterator

#: Chunks of a streamed result.
CHUNKS = 7
# Opened while the module loads, because a worker may have no permission to open the file later.
_RUNS = os.open(os.environ["LEDGER"] + "/runs.jsonl", os.O_WRONLY | os.O_APPEND)
_FUNCTION = os.environ.get("FUNKER_FUNCTION", "")
_LOCATION = {name: os.environ.get(f"FUNKER_{name.upper()}", "") for name in ("node", "replica")}


def handle(
    key: str = "",
    text: str = "",
    seconds: float = 0.0,
    event: bool = False,
    in_parts: bool = False,
    fails: bool = False,
) -> str | Iterator[str]:
    if event:  # other functions get the same event
        key = f"{key}@{_FUNCTION}"
    run = begin(key)
    result = f"{key} {text[::-1]}"
    if in_parts:
        return _chunks(result, key, run, seconds)
    time.sleep(seconds)
    return _finish(result, key, run, fails=fails)


async def handle_async(key: str, text: str, seconds: float, fails: bool = False) -> str:
    run = begin(key)
    await asyncio.sleep(seconds)
    return _finish(f"{key} {text[::-1]}", key, run, fails=fails)


def _finish(result: str, key: str, run: str, *, fails: bool) -> str:
    _record("run end", key, run)
    if fails:
        raise LookupError(result)
    return result


def begin(key: str) -> str:
    """Record the start of a run, and return the run's ID."""
    run = os.urandom(6).hex()
    _record("run", key, run, **_LOCATION)
    return run


def _chunks(result: str, key: str, run: str, seconds: float) -> Iterator[str]:
    size = -(-len(result) // CHUNKS)
    for start in range(0, len(result), size):
        yield result[start : start + size]
        time.sleep(seconds / CHUNKS)
    _record("run end", key, run)


def _record(what: str, key: str, run: str, **more: str) -> None:
    line = json.dumps({"what": what, "key": key, "id": run, "at": time.time(), **more})
    os.write(_RUNS, line.encode() + b"\n")
