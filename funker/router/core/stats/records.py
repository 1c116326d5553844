"""The `Outbox` rows that the job service stores: call records, rollups, payload samples. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from funker.protocol.call_record import CallRecord
from funker.protocol.messages import JSON
from funker.router.core.fast_codec import read_figures
from funker.router.core.stats.outbox import Row
from funker.telemetry.payload_samples import CallContents, beginning, middle_cut
from funker.telemetry.rollups import CallMinute
from funker.util.fast_json import loads

_AT, _OUTPUT, _CPU, _MEMORY = map(CallRecord._fields.index, ("at", "output", "cpu_us", "memory"))
#: Bytes of a row without its texts.
_ENTRY = 1000
#: How much of the tail of each call's output the router keeps.
OUTPUT = 8192


class Receipt(Row):
    """A finished call. Stored unparsed, because `render` costs more than adding a call does."""

    __slots__ = ("header", "output", "record")

    def __init__(self, record: CallRecord, at: float, header: bytes) -> None:
        self.record = record
        self.header = header
        self.output = (record.output or "")[-OUTPUT:]
        super().__init__(at, _ENTRY + len(header) + len(self.output) + len(record.message or ""))

    def values(self) -> list[object]:
        values: list[object] = [*self.record]
        values[_AT], values[_OUTPUT] = round(self.at, 3), self.output
        if self.header:
            used = read_figures("process", self.header)
            values[_CPU], values[_MEMORY] = used.get("cpu_us"), used.get("memory")
        return values

    def render(self) -> CallRecord:
        return CallRecord._make(self.values())


class MinuteRow(Row):
    __slots__ = ("minute",)

    def __init__(self, minute: CallMinute) -> None:
        self.minute = minute
        super().__init__(minute.at, _ENTRY + 100 * len(minute.took) + 100 * len(minute.others))

    def values(self) -> CallMinute:
        return self.minute


class RawContents(NamedTuple):
    """The first bytes of a call's input and result, not yet decoded."""

    query: str
    body: bytes
    body_type: str
    answer: bytes = b""
    traceback: str = ""


class ContentsRow(Row):
    __slots__ = ("contents", "header", "record")

    def __init__(self, record: CallRecord, at: float, header: bytes, contents: RawContents) -> None:
        self.record = record
        self.header = header
        self.contents = contents
        size = len(contents.body) + len(contents.answer) + len(contents.traceback)
        super().__init__(at, _ENTRY + size)

    def values(self) -> CallContents:
        raw = self.contents
        head = _head(self.header)
        return CallContents(
            self.record.id,
            self.record.function,
            round(self.at, 3),
            raw.query,
            beginning(raw.body),
            raw.body_type,
            beginning(raw.answer),
            str(head.get("content_type", JSON)) if raw.answer else "",
            middle_cut(raw.traceback),
        )


def _head(header: bytes) -> Mapping[str, object]:
    found = loads(header) if header else {}
    return found if isinstance(found, dict) else {}
