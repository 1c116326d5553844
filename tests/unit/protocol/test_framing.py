"""Framing the chunks of a result in a byte stream that may be split at any position."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from funker.protocol.framing import ChunkReader, framed

CHUNKS = st.lists(st.binary(max_size=300), max_size=8)


@given(CHUNKS, st.lists(st.integers(0, 3000), max_size=12))
def test_chunks_are_reassembled_wherever_the_stream_is_split(
    chunks: list[bytes], cuts: list[int]
) -> None:
    sent = b"".join(map(framed, chunks))
    offsets = sorted({0, len(sent), *(cut for cut in cuts if cut < len(sent))})
    reads = [sent[start:end] for start, end in pairwise(offsets)]
    chunk_reader, fragment_reader = ChunkReader(), ChunkReader()
    assert [chunk for data in reads for chunk in chunk_reader.chunks(data)] == chunks
    fragments = [fragment for data in reads for fragment in fragment_reader.fragments(data)]
    assert b"".join(fragment for fragment, _ in fragments) == b"".join(chunks)
    assert sum(is_last for _, is_last in fragments) == len(chunks)
