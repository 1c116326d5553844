"""Serves the test actions like a built-in function: all calls in one process."""

from __future__ import annotations

import asyncio
import json
import os
import signal

import handler

from funker.protocol.key_files import client_keys
from funker.protocol.messages import Call
from funker.service.builtin_function import BuiltinFunction, BuiltinServer


async def handle_call(call: Call) -> object:
    return await asyncio.to_thread(handler.handle, **json.loads(call.body or b"{}"))


async def main() -> None:
    stop_requested = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop_requested.set)
    slots = int(os.environ.get("FUNKER_SLOTS", "1"))
    service = BuiltinServer(
        [BuiltinFunction(os.environ["FUNKER_FUNCTION"], handle_call, slots)],
        router=os.environ["FUNKER_ROUTER"],
        keys=client_keys(os.environ),
    )
    await stop_requested.wait()
    await service.close(10)


if __name__ == "__main__":
    asyncio.run(main())
