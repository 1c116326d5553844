"""Window-based flow control (backpressure) and retransmission for streams. Pure.

The sender sends PART messages, and the receiver acknowledges them and extends the window with MORE.
This applies both to streamed results and to uploads. Offsets count bytes from the start of the
stream. The sender buffers each PART until it is acknowledged, and retransmits it after a router
failure. The receiver discards duplicates.
"""

from __future__ import annotations

from collections import deque

from funker.protocol.messages import Part

#: Receive window: how far the sender may run ahead of the consumer. With a quarter of this size, a
#: large file takes nearly twice as long, because each side keeps waiting for the other.
WINDOW_BYTES = 1024 * 1024


class FlowSender:
    """The sending side of a stream. `first` supplies the header fields of the first PART."""

    def __init__(self, first: Part, window_end: int) -> None:
        #: The offset up to which the receiver accepts data.
        self.window_end = window_end
        #: Total bytes sent.
        self.sent = 0
        self._next = first
        self._unacknowledged: deque[Part] = deque()

    @property
    def is_full(self) -> bool:
        """Whether the window is exhausted, so that the sender must wait for a MORE."""
        return self.sent >= self.window_end

    def add(self, data: bytes, *, last: bool = False) -> Part:
        part = self._next.replace(at=self.sent, last=last, body=data)
        self._unacknowledged.append(part)
        self.sent += len(data)
        self._next = Part(id=part.id)
        return part

    def update_window(self, seen: int, window_end: int) -> bool:
        """Process a MORE, which acknowledges `seen` bytes. Return whether the window grew."""
        while (
            self._unacknowledged and not (first := self._unacknowledged[0]).last
        ):  # the last one may be empty
            if first.at + len(first.body or b"") > seen:
                break
            self._unacknowledged.popleft()
        has_grown = window_end > self.window_end
        self.window_end = max(window_end, self.window_end)
        return has_grown

    def unacknowledged(self) -> list[Part]:
        """Return the unacknowledged PART messages, for retransmission."""
        return [*self._unacknowledged]


class FlowReceiver:
    """The receiving side of a stream."""

    def __init__(self) -> None:
        #: Number of contiguous bytes received.
        self.seen = 0
        #: Whether the last PART has arrived.
        self.is_complete = False
        # The offset of the last detected gap.
        self._gap_at = -1

    def is_new_gap(self) -> bool:
        is_new = self._gap_at != self.seen
        self._gap_at = self.seen
        return is_new

    def receive(self, part: Part) -> bytes | None:
        """Return the bytes of a PART that aren't duplicates, or None if a gap precedes it."""
        overlap = self.seen - part.at
        body = part.body or b""
        if overlap < 0:
            return None
        new = body[overlap:] if overlap else body
        self.seen += len(new)
        self.is_complete = self.is_complete or part.last
        return new
