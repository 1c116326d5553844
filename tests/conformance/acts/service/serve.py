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


async def answer(call: Call) -> object:
    return await asyncio.to_thread(handler.handle, **json.loads(call.body or b"{}"))


async def main() -> None:
    leaving = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, leaving.set)
    slots = int(os.environ.get("FUNKER_SLOTS", "1"))
    service = BuiltinServer(
        [BuiltinFunction(os.environ["FUNKER_FUNCTION"], answer, slots)],
        router=os.environ["FUNKER_ROUTER"],
        keys=client_keys(os.environ),
    )
    await leaving.wait()
    await service.close(10)


if __name__ == "__main__":
    asyncio.run(main())
