"""Flow control of streams, on both sides."""

from __future__ import annotations

from funker.protocol.flow_control import FlowReceiver, FlowSender
from funker.protocol.messages import Part

ID = "1d" * 16


def chunk(at: int, body: bytes, **fields: object) -> Part:
    return Part(id=ID, at=at, body=body, **fields)


def test_sent_chunks_are_kept_until_the_receiver_has_them() -> None:
    flow = FlowSender(Part(id=ID, content_type="text/plain"), 6)
    first = flow.add(b"abc")
    assert first == chunk(0, b"abc", content_type="text/plain")
    second = flow.add(b"de")
    assert second == chunk(3, b"de"), "only the first chunk has the content type"
    assert not flow.is_full
    assert flow.update_window(2, 6) is False
    assert flow.unacknowledged() == [first, second], "some of the first is missing"
    assert flow.update_window(3, 9) is True
    assert flow.unacknowledged() == [second]
    assert flow.update_window(5, 7) is False, "the window never shrinks"
    assert (flow.unacknowledged(), flow.window_end) == ([], 9)


def test_the_sender_is_full_at_the_end_of_its_window() -> None:
    flow = FlowSender(Part(id=ID), 3)
    flow.add(b"abc")
    assert flow.is_full
    flow.update_window(3, 4)
    assert not flow.is_full


def test_the_last_chunk_is_kept_even_if_all_bytes_have_arrived() -> None:
    """The receiver may not know that this chunk was the last."""
    flow = FlowSender(Part(id=ID), 9)
    flow.add(b"abc")
    last = flow.add(b"", last=True)
    flow.update_window(3, 12)
    assert flow.unacknowledged() == [last]


def test_the_receiver_drops_duplicates_and_bytes_after_a_gap() -> None:
    flow = FlowReceiver()
    assert flow.receive(chunk(0, b"abc")) == b"abc"
    assert flow.receive(chunk(0, b"abc")) == b""
    assert flow.receive(chunk(1, b"bcde")) == b"de"
    assert flow.receive(chunk(7, b"hi")) is None
    assert flow.seen == 5
    assert not flow.is_complete
    assert flow.receive(chunk(5, b"", last=True)) == b""
    assert flow.is_complete
