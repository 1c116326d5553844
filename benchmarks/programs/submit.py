"""Submits jobs of `add`, many at once, over one connection to the router in FUNKER_ROUTER.

    submit.py SECONDS CONCURRENCY

The jobs are due in an hour. Prints {"jobs", "seconds"}.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import sys
import time
from typing import Any

from funker.client import call_encoding, jobs_api
from funker.client.builtin_request import BuiltinRequest
from funker.client.jobs import build_jobs_call
from funker.client.transport import event_loop
from funker.protocol.messages import JSON


async def send_request(request: BuiltinRequest[Any]) -> Any:
    return call_encoding.decode_result(await event_loop.run(build_jobs_call(request)))


async def submit(concurrency: int, seconds: float) -> int:
    """Submit jobs until the time runs out. Returns the number of stored jobs."""
    numbers = itertools.count(1)
    until = time.monotonic() + seconds
    stored = 0

    async def submit_in_loop() -> None:
        nonlocal stored
        while time.monotonic() < until:
            number = next(numbers)
            body = json.dumps({"x": number, "y": number}).encode()
            await send_request(jobs_api.submit("add", body, JSON, delay=3600))
            stored += 1

    await asyncio.gather(*(submit_in_loop() for _ in range(concurrency)))
    return stored


async def main(seconds: float, concurrency: int) -> None:
    began = time.monotonic()
    jobs = await submit(concurrency, seconds)
    print(json.dumps({"jobs": jobs, "seconds": time.monotonic() - began}))


if __name__ == "__main__":
    asyncio.run(main(float(sys.argv[1]), int(sys.argv[2])))
