"""Per-minute rollups of a function's finished calls, and their latency histograms. Pure.

The histogram is log-linear: a duration's bucket is determined by its three most significant bits,
so bucket 12 covers 16 to 19 ms. A quantile may therefore be off by up to an eighth.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, Self

#: Number of latency histogram buckets. The last is the overflow bucket (a day or more).
BUCKET_COUNT = 104
MINUTE_S = 60
#: Complete minutes that count as recent, in addition to the current minute.
RECENT_MINUTES = 5
#: The key in `Rollup.others` for time spent waiting for cold starts. It isn't a valid function
#: name.
COLD_START_KEY = "+start"


class Rollup(NamedTuple):
    """The calls of one version that ended in one minute. The field names are stored and sent."""

    function: str
    #: The version number, as in `funker versions`. 0 if unknown.
    version: int
    #: The start of the minute as Unix time, or the function's creation time if that is later.
    at: int
    calls: int
    errors: int
    #: Total time that the calls waited for a replica.
    queue_ms: int
    #: Total time that the calls ran on a replica.
    run_ms: int
    #: The latency histogram: the number of successful calls by bucket. Errors are excluded, because
    #: they tend to be fast and would hide a slowdown.
    took: Mapping[int, int]
    #: Milliseconds spent in each callee, and under `COLD_START_KEY` the cold starts in `queue_ms`.
    others: Mapping[str, int]
    #: HTTP responses by status class, such as `5xx`. They include refusals, which aren't `calls`.
    statuses: Mapping[str, int] = {}
    #: The `PathCounts` of the top endpoints (see `path_stats`).
    paths: Mapping[str, Sequence[int]] = {}

    @classmethod
    def from_json(cls, values: Mapping[str, Any]) -> Self:
        took = {int(bucket): count for bucket, count in values["took"].items()}
        fields = {name: values[name] for name in cls._fields if name in values}
        return cls(**{**fields, "took": took})


def bucket_of(took_ms: int) -> int:
    shift = took_ms.bit_length() - 3
    bucket = took_ms if shift <= 0 else (shift << 2) + (took_ms >> shift)
    return bucket if bucket < BUCKET_COUNT else BUCKET_COUNT - 1


def bucket_midpoint_ms(bucket: int) -> float:
    """Return the midpoint of a bucket's range, in milliseconds."""
    shift = (bucket >> 2) - 1
    if shift <= 0:
        return float(bucket)
    return ((4 + (bucket & 3)) * 2 + 1) * (1 << shift) / 2


def quantile_ms(histogram: Mapping[int, int], quantile: float) -> float | None:
    """Return a quantile (0 to 1) of a latency histogram, or None if the histogram is empty."""
    remaining = quantile * sum(histogram.values())
    for bucket in sorted(histogram):
        remaining -= histogram[bucket]
        if remaining <= 0:
            return bucket_midpoint_ms(bucket)
    return None
