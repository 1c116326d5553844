"""Submits jobs of `add`, many at once, over one connection to the router in FUNKER_ROUTER.

    submit.py for SECONDS AT_ONCE      submit jobs that are due in an hour
    submit.py all JOBS AT_ONCE         submit jobs that are due now, and wait for all results

Prints {"jobs", "seconds"}.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import sys
import time
from typing import Any

from funker.admin import jobs_admin_api
from funker.client import call_encoding, jobs_api
from funker.client.builtin_request import BuiltinRequest
from funker.client.jobs import build_jobs_call
from funker.client.transport import event_loop
from funker.protocol.messages import JSON


async def ask(request: BuiltinRequest[Any]) -> Any:
    return call_encoding.decode_result(await event_loop.run(build_jobs_call(request)))


async def submit(
    at_once: int, *, jobs: float = float("inf"), seconds: float, **options: Any
) -> int:
    """Submit jobs until the time or the jobs run out. Returns the number of stored jobs."""
    numbers = itertools.count(1)
    until = time.monotonic() + seconds
    stored = 0

    async def go_on() -> None:
        nonlocal stored
        while time.monotonic() < until and (number := next(numbers)) <= jobs:
            body = json.dumps({"x": number, "y": number}).encode()
            await ask(jobs_api.submit("add", body, JSON, **options))
            stored += 1

    await asyncio.gather(*(go_on() for _ in range(at_once)))
    return stored


async def left() -> bool:
    """Whether a job hasn't ended yet. Raises `RuntimeError` if a job has failed."""
    for state in ("waiting", "running", "dead", "lost"):
        if found := await ask(jobs_admin_api.ls(state=state, limit=1)):
            if state in ("dead", "lost"):
                raise RuntimeError(f"a job has failed: {found}")
            return True
    return False


async def main(until: str, limit: float, at_once: int) -> None:
    began = time.monotonic()
    if until == "for":
        jobs = await submit(at_once, seconds=limit, delay=3600)
    else:
        jobs = await submit(at_once, jobs=limit, seconds=3600)
        while await left():
            await asyncio.sleep(0.02)
    print(json.dumps({"jobs": jobs, "seconds": time.monotonic() - began}))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], float(sys.argv[2]), int(sys.argv[3])))
