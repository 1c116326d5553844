"""Real images for tests."""

from __future__ import annotations

import io
import random
from base64 import b64encode

from PIL import Image


def picture(format: str = "PNG", size: tuple[int, int] = (3, 2), **options: object) -> bytes:
    """Return an image of noise, which compresses to about three bytes a pixel."""
    pixels = random.Random(0).randbytes(3 * size[0] * size[1])
    file = io.BytesIO()
    Image.frombytes("RGB", size, pixels).save(file, format, **options)
    return file.getvalue()


def data_url(data: bytes, mime_type: str = "image/png") -> str:
    return f"data:{mime_type};base64,{b64encode(data).decode()}"
