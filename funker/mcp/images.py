"""Recognizes complete images in the formats that LLMs accept, without decoding them. Pure.

A provider rejects a whole conversation for one truncated image, so a signature alone isn't enough.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

_PNG_START = b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR"
_PNG_END = b"\0\0\0\0IEND\xaeB`\x82"
#: The JPEG markers that start a frame, whose header has the dimensions.
_JPEG_FRAME_MARKERS = {*range(0xC0, 0xD0)} - {0xC4, 0xC8, 0xCC}
_MAX_JPEG_SEGMENTS = 1000


class Image(NamedTuple):
    mime_type: str
    width: int
    height: int


def image_of(data: bytes) -> Image | None:
    """Return the type and size of a PNG, JPEG, GIF or WebP that has its header and its end."""
    try:
        image = _png(data) or _jpeg(data) or _gif(data) or _webp(data)
    except struct.error:  # the header is truncated
        return None
    return image if image and image.width and image.height else None


def _png(data: bytes) -> Image | None:
    if not data.startswith(_PNG_START) or data.rfind(_PNG_END) < 0:
        return None
    return Image("image/png", *struct.unpack_from(">II", data, len(_PNG_START)))


def _jpeg(data: bytes) -> Image | None:
    if not data.startswith(b"\xff\xd8\xff"):
        return None
    offset = 2
    for _ in range(_MAX_JPEG_SEGMENTS):
        prefix, marker, length = struct.unpack_from(">BBH", data, offset)
        if prefix != 0xFF:
            break
        if marker in _JPEG_FRAME_MARKERS:
            height, width = struct.unpack_from(">HH", data, offset + 5)
            has_end = data.rfind(b"\xff\xd9", offset + length) >= 0
            return Image("image/jpeg", width, height) if has_end else None
        offset += 1 if marker == 0xFF else 2 + length  # a marker may have padding before it
    return None


def _gif(data: bytes) -> Image | None:
    if not data.startswith((b"GIF87a", b"GIF89a")) or not data.endswith(b"\0;"):
        return None
    return Image("image/gif", *struct.unpack_from("<HH", data, 6))


def _webp(data: bytes) -> Image | None:
    if not data.startswith(b"RIFF") or data[8:12] != b"WEBP":
        return None
    size, encoding = struct.unpack_from("<I4x4s", data, 4)
    if len(data) < size + 8:
        return None
    if encoding == b"VP8 ":
        width, height = struct.unpack_from("<HH", data, 26)
        return Image("image/webp", width & 0x3FFF, height & 0x3FFF)
    if encoding == b"VP8L":
        (bits,) = struct.unpack_from("<I", data, 21)
        return Image("image/webp", (bits & 0x3FFF) + 1, (bits >> 14 & 0x3FFF) + 1)
    if encoding == b"VP8X":
        width, height = (
            int.from_bytes(field, "little") + 1 for field in struct.unpack_from("3s3s", data, 24)
        )
        return Image("image/webp", width, height)
    return None
