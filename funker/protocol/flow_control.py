"""Flow control for streams: one peer sends PARTs, the other says with MORE how much it accepts.
Pure.

Answers flow to callers and uploads flow to replicas this way. Positions count bytes from the
beginning. The sender keeps each PART until the receiver has it, and sends it again if a router was
lost on the way. The receiver drops what comes twice.
"""

from __future__ import annotations

from collections import deque

from funker.protocol.messages import Part

#: Bytes that the receiver takes ahead of what was used. With a quarter of it a large file takes
#: nearly twice as long, because both sides wait for each other.
WINDOW = 1024 * 1024


class Outflow:
    """The sending side. `first` has the fields of the first PART, except the body."""

    def __init__(self, first: Part, room: int) -> None:
        #: How many bytes the receiver accepts in total.
        self.room = room
        #: How many bytes were sent.
        self.sent = 0
        self._next = first
        self._kept: deque[Part] = deque()

    @property
    def is_full(self) -> bool:
        """Whether to wait until the receiver accepts more."""
        return self.sent >= self.room

    def add(self, data: bytes, *, last: bool = False) -> Part:
        part = self._next.replace(at=self.sent, last=last, body=data)
        self._kept.append(part)
        self.sent += len(data)
        self._next = Part(id=part.id)
        return part

    def more(self, seen: int, room: int) -> bool:
        """Note that the receiver has `seen` bytes. Returns whether it accepts more than before."""
        while self._kept and not (first := self._kept[0]).last:  # the last one may be empty
            if first.at + len(first.body or b"") > seen:
                break
            self._kept.popleft()
        has_grown = room > self.room
        self.room = max(room, self.room)
        return has_grown

    def again(self) -> list[Part]:
        """Return the PARTs that the receiver may lack."""
        return [*self._kept]


class Inflow:
    """The receiving side."""

    def __init__(self) -> None:
        #: How many bytes have arrived without a gap.
        self.seen = 0
        #: Whether the last PART has arrived.
        self.is_whole = False
        # The position of the last gap.
        self._gap_at = -1

    def is_new_gap(self) -> bool:
        is_new = self._gap_at != self.seen
        self._gap_at = self.seen
        return is_new

    def take(self, part: Part) -> bytes | None:
        """Return the new bytes of a PART, or None if bytes before it are missing."""
        known = self.seen - part.at
        body = part.body or b""
        if known < 0:
            return None
        new = body[known:] if known else body
        self.seen += len(new)
        self.is_whole = self.is_whole or part.last
        return new
