"""Truncating UTF-8 text at character boundaries."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from funker.protocol.messages import decode_tail, strip_partial_utf8

TEXTS = st.text(st.sampled_from("a\u00e9\u20ac\U0001f600"))


@given(TEXTS, st.integers(0, 100))
def test_a_cut_loses_only_the_character_that_it_goes_through(text: str, at: int) -> None:
    data = text.encode()
    beginning, end = strip_partial_utf8(data[:at]), decode_tail(data[at:])
    assert text.startswith(beginning.decode())
    assert text.endswith(end)
    assert 0 <= len(data) - len(beginning) - len(end.encode()) <= 4


def test_invalid_utf_8_is_not_stripped() -> None:
    for data in (b"", b"\xff", b"a\x80\x80\x80\x80", b"\x80"):
        assert strip_partial_utf8(data) == data
