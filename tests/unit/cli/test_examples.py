"""Generating example calls from a function's source."""

from __future__ import annotations

import pytest

from funker.cli import examples
from funker.images.source.reader import read_source


@pytest.mark.parametrize(
    ("source", "command", "python"),
    [
        ("def handle(x, y): ...", "f x=... y=...", 'funker.call("f", x=..., y=...)'),
        ("def handle(x, *, y, z=1): ...", "f x=... y=...", 'funker.call("f", x=..., y=...)'),
        ("async def handle(name='a'): ...", "f", 'funker.call("f")'),
        ("def handle(body: bytes): ...", "f -d @FILE", 'funker.function("f")(b"...")'),
        ("def handle(file: BinaryIO): ...", "f -d @FILE", 'funker.function("f")(b"...")'),
        ("def handle(file: typing.IO[bytes]): ...", "f -d @FILE", 'funker.function("f")(b"...")'),
        ("def handle(value, /): ...", "f -d @FILE", 'funker.function("f")(b"...")'),
        ("from x import handle", "f x=1 y=2", 'funker.call("f", x=1, y=2)'),
    ],
)
def test_an_example_call_is_read_from_the_handler(tmp_path, source, command, python):
    (tmp_path / "handler.py").write_text(source)
    shown = examples.example("f", read_source(tmp_path, name="f"))
    assert shown == (f"funker call {command}", python)
