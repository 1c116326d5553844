"""A streamed response ends with an error if the gateway shuts down."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

from funker.client.transport.async_stream_reader import AsyncStreamReader
from funker.gateway.http.parser import Head
from funker.gateway.request.function_request import Request
from funker.gateway.request.routes import target_of
from funker.gateway.response import streaming
from funker.gateway.response.error_filter import ErrorFilter
from funker.protocol.framing import framed
from funker.protocol.messages import TEXT, Part

FIRST = Part(id="1d" * 16, content_type=TEXT, body=framed(b"one"))


def test_a_gateway_that_shuts_down_reports_an_error() -> None:
    sent: list[bytes] = []

    async def send(*data) -> None:
        sent.extend(data)

    async def cancel_stream():
        incoming: Any = SimpleNamespace(begin=send, write=send, end=send, is_finished=False)
        head = Head("GET", headers=[(b"accept", b"text/event-stream")])
        reader = AsyncStreamReader(FIRST, lambda _: None)
        reader.put(FIRST)
        request = Request(head, target_of("/function/chat"), 0)
        errors = ErrorFilter(SimpleNamespace(is_attached=False))
        task = asyncio.create_task(streaming.send_stream(reader, request, incoming, errors))
        await asyncio.sleep(0.01)
        task.cancel()
        return await task

    assert asyncio.run(cancel_stream()).code == "router_unavailable"
    assert b"event: error" in sent[-1]
