"""Printing the chunks of a streamed result."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from funker.cli.output import Format
from funker.cli.views.results import print_stream
from funker.client.call_encoding import request
from funker.client.transport.stream_reader import StreamReader
from funker.protocol.framing import framed
from funker.protocol.messages import TEXT, Part, Result


def test_a_text_stream_may_continue_with_binary_chunks(
    capfdbinary: pytest.CaptureFixture[bytes],
) -> None:
    call = request("pdf", b"{}", "application/json", deadline=5)
    reader = StreamReader(Part(id=call.id, content_type=TEXT), lambda _: None)
    for chunk in (b"%PDF-1.7\n", b"\xe2\xff\x00"):
        reader.put(Part(id=call.id, body=framed(chunk)))
    reader.put(Result(id=call.id))
    print_stream(SimpleNamespace(begin=lambda *_, **__: reader), call, Format.TABLE)  # type: ignore[arg-type]
    assert capfdbinary.readouterr().out == b"%PDF-1.7\n\xe2\xff\x00"
