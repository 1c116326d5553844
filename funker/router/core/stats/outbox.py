"""Rows that the jobs process hasn't stored yet. Pure.

The jobs process repeats a QUERY for the rows. Each question names the last stored row (`seen`), so
that the router can drop all rows up to that one. The router sends a row between one and two times
`SETTLE_S` after adding the row: a call's output usually arrives by then. If something arrives
later, the router sends the row again. When memory runs out the oldest rows are dropped and counted.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import islice

from funker.protocol.messages import Query
from funker.router.core.long_polls import WAIT_S, Question

#: Approximate bytes of all rows, and of one answer, and the number of rows in an answer.
BYTES, ANSWER_BYTES, ANSWER_ROWS = 32 << 20, 256 << 10, 256
SETTLE_S = 0.5
#: How many questions may wait.
QUESTIONS = 64


class Row:
    """Something to store. `at` is the wall clock, `size` the approximate bytes."""

    __slots__ = ("at", "is_told", "kept", "size")

    def __init__(self, at: float, size: int) -> None:
        self.at = at
        self.size = size
        #: How often the row is in a `Handover`, and whether its latest state was sent.
        self.kept, self.is_told = 0, False

    def values(self) -> Sequence[object]:
        """Return the values of the fields, ready for JSON."""
        raise NotImplementedError


class Handover:
    """Rows have consecutive numbers. `first` is the router's own first number.

    An answer has the names of the `fields` once, and the rows as `name`.
    """

    def __init__(
        self, first: int, fields: Sequence[str], *, name: str = "rows", size: int = BYTES
    ) -> None:
        self._fields = fields
        self._name = name
        self._most = size
        self._rows: deque[Row] = deque()
        self.size = 0
        self._first = first
        # The rows before `_settled` may be sent; after the next step, the rows before `_settling`.
        self._settled = self._settling = first
        self._questions: list[Question] = []
        #: How many rows were dropped, and the time of the last one.
        self.dropped, self.dropped_at = 0, 0.0
        self.is_ending = False

    def add(self, row: Row) -> None:
        self._rows.append(row)
        row.kept = row.kept + 1
        row.is_told = False
        self.size += row.size
        while self.size > self._most:
            self.dropped, self.dropped_at = self.dropped + 1, self._rows[0].at
            self._let_go()

    def ask(self, peer: bytes, query: Query, now: float) -> bool:
        """Drop the stored rows. Keep the question, or return False to answer at once."""
        while self._first <= query.seen < self._settled:
            self._let_go()
        if not query.wait_ms:  # a jobs process that is about to end asks for everything
            self._settled = self._settling = self._first + len(self._rows)
        if self._settled > self._first or not query.wait_ms or len(self._questions) >= QUESTIONS:
            return False
        until = now + min(query.wait_ms / 1000, WAIT_S)
        self._questions.append(Question(peer, query, until))
        return True

    def answerable(self, now: float) -> list[Question]:
        """Return the questions to answer now. Called every `SETTLE_S`."""
        end = self._first + len(self._rows)
        self._settled = end if self.is_ending else self._settling
        self._settling = end
        if self._settled > self._first or self.is_ending:
            found = self._questions
            self._questions = []
            return found
        found = [question for question in self._questions if question.until <= now]
        self._questions = [question for question in self._questions if question.until > now]
        return found

    def answer(self, *, at_once: bool = False) -> tuple[dict[str, object], int]:
        """Return the oldest rows as JSON, and the number of the last one.

        `at_once`: the asker doesn't wait for rows to settle.
        """
        rows = []
        size = 0
        for row in islice(self._rows, min(self._settled - self._first, ANSWER_ROWS)):
            rows.append(row.values())
            row.is_told = True
            size += row.size
            if size > ANSWER_BYTES:
                break
        told = {
            "dropped": self.dropped,
            "dropped_at": self.dropped_at,
            # Whether these are all rows, if the router or the asker ends now.
            "complete": (self.is_ending or at_once) and len(rows) == len(self._rows),
            "fields": self._fields,
            self._name: rows,
        }
        return told, self._first + len(rows) - 1

    def _let_go(self) -> None:
        row = self._rows.popleft()
        row.kept -= 1
        self.size -= row.size
        self._first += 1
        self._settled = max(self._settled, self._first)
        self._settling = max(self._settling, self._first)
