"""Recognizing complete images."""

from __future__ import annotations

import pytest

from funker.mcp.images import image_of
from tests.pictures import picture


@pytest.mark.parametrize(
    ("format", "options"),
    [
        ("PNG", {}),
        ("JPEG", {}),
        ("JPEG", {"progressive": True, "comment": b"\xff\xd9"}),
        ("GIF", {}),
        ("WEBP", {}),
        ("WEBP", {"lossless": True}),
        ("WEBP", {"xmp": b"<x/>"}),
    ],
)
def test_an_image_is_recognized_unless_it_is_truncated(format, options):
    data = picture(format, (30, 20), **options)
    assert image_of(data) == (f"image/{format.lower()}", 30, 20)
    assert [length for length in range(len(data)) if image_of(data[:length])] == []


@pytest.mark.parametrize("text", [b"GIF89a is a format;", b"RIFF or WEBP are formats", b""])
def test_text_is_no_image(text):
    assert image_of(text) is None
