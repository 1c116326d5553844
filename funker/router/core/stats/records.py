"""The `Outbox` rows that the job service stores, such as call records and rollups. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from funker.protocol.call_record import CallRecord
from funker.protocol.messages import JSON
from funker.router.core.fast_codec import read_stats
from funker.router.core.stats.outbox import Row
from funker.telemetry.payload_samples import PayloadSample, sample_text, truncate_middle
from funker.telemetry.replica_counts import ReplicaChange
from funker.telemetry.rollups import Rollup
from funker.util.fast_json import loads

#: This and the next three are the positions of fields in a `CallRecord` row.
_AT = CallRecord._fields.index("at")
_OUTPUT = CallRecord._fields.index("output")
_CPU = CallRecord._fields.index("cpu_us")
_MEMORY = CallRecord._fields.index("memory")
#: Approximate size of a row, excluding its variable-length contents.
_ROW_OVERHEAD_BYTES = 1000
#: How much of the tail of each call's output the router keeps.
MAX_OUTPUT_CHARS = 8192


class CallRow(Row):
    """A finished call. Stored unparsed, because `render` costs more than adding a call does."""

    __slots__ = ("header", "output", "record")

    def __init__(self, record: CallRecord, at: float, header: bytes) -> None:
        self.record = record
        self.header = header
        self.output = (record.output or "")[-MAX_OUTPUT_CHARS:]
        error_size = len(record.message or "") + len(record.frames or "")
        super().__init__(at, _ROW_OVERHEAD_BYTES + len(header) + len(self.output) + error_size)

    def values(self) -> list[object]:
        values: list[object] = [*self.record]
        values[_AT] = round(self.at, 3)
        values[_OUTPUT] = self.output
        if self.header:
            usage = read_stats("process", self.header)
            values[_CPU] = usage.get("cpu_us")
            values[_MEMORY] = usage.get("memory")
        return values

    def render(self) -> CallRecord:
        return CallRecord._make(self.values())


class RollupRow(Row):
    __slots__ = ("rollup",)

    def __init__(self, rollup: Rollup) -> None:
        self.rollup = rollup
        entries = len(rollup.took) + len(rollup.others) + len(rollup.paths)
        super().__init__(rollup.at, _ROW_OVERHEAD_BYTES + 100 * entries)

    def values(self) -> Rollup:
        return self.rollup


class ReplicaChangeRow(Row):
    __slots__ = ("change",)

    def __init__(self, change: ReplicaChange) -> None:
        self.change = change
        super().__init__(change.at, _ROW_OVERHEAD_BYTES)

    def values(self) -> ReplicaChange:
        return self.change


class RawPayloadSample(NamedTuple):
    """The first bytes of a call's input and result, not yet decoded."""

    query: str
    body: bytes
    body_type: str
    result: bytes = b""
    traceback: str = ""
    #: Applies unless the RESULT's header, which the router sees only for routed calls, has one.
    result_type: str = JSON


class PayloadSampleRow(Row):
    __slots__ = ("header", "record", "sample")

    def __init__(
        self, record: CallRecord, at: float, header: bytes, sample: RawPayloadSample
    ) -> None:
        self.record = record
        self.header = header
        self.sample = sample
        size = len(sample.body) + len(sample.result) + len(sample.traceback)
        super().__init__(at, _ROW_OVERHEAD_BYTES + size)

    def values(self) -> PayloadSample:
        raw = self.sample
        header = _parse_header(self.header)
        return PayloadSample(
            self.record.id,
            self.record.function,
            round(self.at, 3),
            raw.query,
            sample_text(raw.body),
            raw.body_type,
            sample_text(raw.result),
            str(header.get("content_type", raw.result_type)) if raw.result else "",
            truncate_middle(raw.traceback),
        )


def _parse_header(header: bytes) -> Mapping[str, object]:
    fields = loads(header) if header else {}
    return fields if isinstance(fields, dict) else {}
