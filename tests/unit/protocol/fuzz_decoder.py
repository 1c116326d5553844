"""Searches with libFuzzer for frames that crash the wire decoder, guided by code coverage.

    uv run --no-project --python=3.14 --with=atheris \\
        -m tests.unit.protocol.fuzz_decoder -max_total_time=3600

Takes the options of libFuzzer. The search begins with the frames of the test vectors, and leaves a
directory with its inputs behind. Any exception except `ProtocolError` ends the search with a
traceback and a file `crash-…`. To repeat the crash, give this file as an argument.
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

import atheris

with atheris.instrument_imports(include=["funker.protocol.messages", "json"]):
    from funker.protocol.errors import PayloadTooLarge, ProtocolError
    from funker.protocol.messages import KINDS, decode, encode

from tests.vectors import VECTORS, frame

#: Separates frames. Text never contains this byte, but a body may, and is then cut.
SEPARATOR = b"\xff"


def decode_and_encode(data: bytes) -> None:
    try:
        message = decode(data.split(SEPARATOR, 2))
    except ProtocolError:
        return
    try:
        frames = encode(message)
    except PayloadTooLarge:
        return
    again = decode(frames)
    assert again == message or len(data) > 10_000, (message, again)  # long texts are clipped


def main() -> None:
    arguments = sys.argv
    if all(argument.startswith("-") for argument in sys.argv[1:]):
        corpus = Path(tempfile.mkdtemp(prefix="fuzz-", dir="."))  # never cleaned up by libFuzzer
        for number, vector in enumerate(VECTORS):
            data = SEPARATOR.join(map(frame, vector["frames"]))
            (corpus / str(number)).write_bytes(data)
        words = Path(f"{corpus}.words")
        fields = {f'\\"{name}\\":' for kind in KINDS.values() for name in kind._field_names}
        kinds = {kind.decode() for kind in KINDS}
        words.write_text("".join(f'"{word}"\n' for word in sorted(fields | kinds)))
        arguments = [*sys.argv, f"-dict={words}", str(corpus)]
    atheris.Setup(arguments, decode_and_encode)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
