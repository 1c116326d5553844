"""The content type of a text result."""

from __future__ import annotations

import pytest

from funker.protocol.messages import TEXT
from funker.protocol.response import Response
from funker_runtime.codec import results


@pytest.mark.parametrize("text", ["<!DOCTYPE html>\n<p>hi", "\n  <html lang=de>", "<h1>Hi", "<3"])
def test_a_text_is_plain_however_it_begins(text: str) -> None:
    assert results.encode(text)[0]["content_type"] == TEXT
    assert results.encode(Response(text))[0]["content_type"] == TEXT
    assert results.guess_type(text.encode()) == TEXT
    assert results.guess_stream_type(text.encode()) == TEXT
