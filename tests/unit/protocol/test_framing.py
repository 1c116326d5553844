"""Framing the chunks of a result in a byte stream that may be split at any position."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from funker.protocol.framing import ChunkReader, framed

PARTS = st.lists(st.binary(max_size=300), max_size=8)


@given(PARTS, st.lists(st.integers(0, 3000), max_size=12))
def test_parts_survive_wherever_they_are_cut(parts: list[bytes], cuts: list[int]) -> None:
    sent = b"".join(map(framed, parts))
    places = sorted({0, len(sent), *(cut for cut in cuts if cut < len(sent))})
    chunks = [sent[start:end] for start, end in pairwise(places)]
    whole, pieces = ChunkReader(), ChunkReader()
    assert [part for chunk in chunks for part in whole.chunks(chunk)] == parts
    found = [piece for chunk in chunks for piece in pieces.fragments(chunk)]
    assert b"".join(piece for piece, _ in found) == b"".join(parts)
    assert sum(is_last for _, is_last in found) == len(parts)
