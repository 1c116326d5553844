"""Buffers rows until the job service has stored them (at-least-once delivery). Pure.

The job service long-polls for rows. Each query acknowledges the last stored row (`seen`), and the
router then drops all rows up to it. A row becomes available one to two `SETTLE_INTERVAL_S` after it
was added, by which time a call's output has usually arrived. If the output arrives later, the row
is sent again. When the buffer is full, the oldest rows are dropped and counted.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import islice

from funker.protocol.messages import Query
from funker.router.core.long_polls import MAX_LONG_POLL_S, PendingQuery

#: Approximate limit on the total size of the buffered rows.
MAX_OUTBOX_BYTES = 32 << 20
#: Approximate limit on the size of one reply.
MAX_REPLY_BYTES = 256 << 10
#: Maximum number of rows in one reply.
MAX_REPLY_ROWS = 256
#: Multiplies both limits during a shutdown, which leaves time for only a few replies.
CLOSING_REPLY_FACTOR = 32
#: New rows are held back for one to two of these intervals, so that a call's output can arrive.
SETTLE_INTERVAL_S = 0.5
#: Maximum number of pending long polls. Further queries get an immediate reply.
MAX_PENDING_QUERIES = 64


class Row:
    """A row to store. `at` is a Unix timestamp, and `size` the approximate size in bytes."""

    __slots__ = ("at", "is_sent", "ref_count", "size")

    def __init__(self, at: float, size: int) -> None:
        self.at = at
        self.size = size
        #: How many times the row is currently in an `Outbox`.
        self.ref_count = 0
        #: Whether the row's latest state has been sent.
        self.is_sent = False

    def values(self) -> Sequence[object]:
        """Return the field values, ready for JSON encoding."""
        raise NotImplementedError


class Outbox:
    """A buffer of rows with consecutive sequence numbers, starting at the router-specific `first`.

    A reply lists the column names once under `fields`, and the rows under the key `name`.
    """

    def __init__(
        self, first: int, fields: Sequence[str], *, name: str = "rows", size: int = MAX_OUTBOX_BYTES
    ) -> None:
        self._fields = fields
        self._name = name
        self._max_bytes = size
        self._rows: deque[Row] = deque()
        self.size = 0
        self._first = first
        # Rows before `_settled` may be sent. Rows before `_settling` follow after the next
        # interval.
        self._settled = self._settling = first
        self._pending: list[PendingQuery] = []
        #: Number of rows that were dropped because the buffer was full.
        self.dropped = 0
        #: The timestamp of the last dropped row.
        self.dropped_at = 0.0
        self.is_closing = False

    def add(self, row: Row) -> None:
        self._rows.append(row)
        row.ref_count = row.ref_count + 1
        row.is_sent = False
        self.size += row.size
        while self.size > self._max_bytes:
            self.dropped += 1
            self.dropped_at = self._rows[0].at
            self._drop_oldest()

    def hold(self, peer: bytes, query: Query, now: float) -> bool:
        """Drop acknowledged rows and hold the query. Return False to reply immediately instead."""
        while self._first <= query.seen < self._settled:
            self._drop_oldest()
        if not query.wait_ms:  # a job service that is shutting down fetches everything
            self._settled = self._settling = self._first + len(self._rows)
        if (
            self._settled > self._first
            or not query.wait_ms
            or len(self._pending) >= MAX_PENDING_QUERIES
        ):
            return False
        deadline = now + min(query.wait_ms / 1000, MAX_LONG_POLL_S)
        self._pending.append(PendingQuery(peer, query, deadline))
        return True

    def pop_ready(self, now: float) -> list[PendingQuery]:
        """Remove and return the queries due for a reply. Call this every `SETTLE_INTERVAL_S`."""
        end = self._first + len(self._rows)
        self._settled = end if self.is_closing else self._settling
        self._settling = end
        if self._settled > self._first or self.is_closing:
            ready = self._pending
            self._pending = []
            return ready
        ready = [poll for poll in self._pending if poll.deadline <= now]
        self._pending = [poll for poll in self._pending if poll.deadline > now]
        return ready

    def next_batch(self, *, at_once: bool = False) -> tuple[dict[str, object], int]:
        """Return a reply body with the oldest rows, and the sequence number of its last row.

        `at_once` means that the client doesn't wait for rows to settle.
        """
        rows = []
        size = 0
        factor = CLOSING_REPLY_FACTOR if self.is_closing else 1
        for row in islice(self._rows, min(self._settled - self._first, factor * MAX_REPLY_ROWS)):
            rows.append(row.values())
            row.is_sent = True
            size += row.size
            if size > factor * MAX_REPLY_BYTES:
                break
        body = {
            "dropped": self.dropped,
            "dropped_at": self.dropped_at,
            # During shutdown of the router or the client: whether no rows remain after these.
            "complete": (self.is_closing or at_once) and len(rows) == len(self._rows),
            "fields": self._fields,
            self._name: rows,
        }
        return body, self._first + len(rows) - 1

    def _drop_oldest(self) -> None:
        row = self._rows.popleft()
        row.ref_count -= 1
        self.size -= row.size
        self._first += 1
        self._settled = max(self._settled, self._first)
        self._settling = max(self._settling, self._first)
