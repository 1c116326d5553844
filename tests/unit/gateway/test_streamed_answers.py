"""The end of a streamed response."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

from funker.gateway import streamed_answers
from funker.gateway.addresses import target_of
from funker.gateway.request_reader import Head
from funker.gateway.request_to_call import Request
from funker.rpc.framed_parts import framed
from funker.rpc.loop_answer_reader import LoopAnswerReader
from funker.rpc.messages import TEXT, Part

FIRST = Part(id="1d" * 16, content_type=TEXT, body=framed(b"one"))


def test_a_gateway_that_shuts_down_reports_an_error() -> None:
    sent: list[bytes] = []

    async def send(*data: Any) -> None:
        sent.extend(data)

    async def ended() -> Any:
        conversation: Any = SimpleNamespace(begin=send, write=send, end=send, is_over=False)
        head = Head("GET", headers=[(b"accept", b"text/event-stream")])
        reader = LoopAnswerReader(FIRST, lambda _: None)
        reader.end(FIRST)
        request = Request(head, target_of("/function/chat"), 0)
        task = asyncio.create_task(streamed_answers.send_stream(reader, request, conversation))
        await asyncio.sleep(0.01)
        task.cancel()
        return await task

    assert asyncio.run(ended()).code == "router_unavailable"
    assert b"event: error" in sent[-1]
