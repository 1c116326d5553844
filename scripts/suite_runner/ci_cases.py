"""The end-to-end cases of CI: one for each promise on each backend, and a slice of the others."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from suite_runner.plan import LOCAL, SELECTION, SWARM, is_below
from suite_runner.records import Duration

#: By place, the sum of the recorded seconds of a slice. The place's processes share it.
#: A part takes longer than recorded, because it needs all of its file's fixtures.
SLICE_S = {LOCAL.name: 330, SWARM.name: 170}
#: A slice consists of parts of files, because the cases of a file share fixtures.
MAX_PART_S = 45
#: Stands for the cases of a file without a recorded duration, so that a part has only one.
_UNKNOWN_CASES = 1000


class Part(NamedTuple):
    """One of the equal, consecutive parts of a file's cases in a place."""

    file: str
    place: str
    number: int
    parts: int

    def of(self, tests: Sequence[str]) -> Sequence[str]:
        """Return its share of the file's tests, which is at least one."""
        start, end = (
            len(tests) * number // self.parts for number in (self.number, self.number + 1)
        )
        return tests[start : max(end, start + 1)]


def choose_slice(files: Sequence[str], durations: Sequence[Duration], seed: str) -> list[Part]:
    """Return as many parts of the files as fit into each place's time, in the order of the seed."""

    def rank(item: object) -> int:
        return int.from_bytes(hashlib.sha256(f"{seed} {item}".encode()).digest())

    seconds: dict[Part, float] = {}
    for row in (row for row in durations if row.file in files):
        parts = max(1, min(row.cases, math.ceil(row.seconds / MAX_PART_S)))
        for number in range(parts):
            seconds[Part(row.file, row.place, number, parts)] = row.seconds / parts
    for file in {*files} - {row.file for row in durations}:
        for place in (place for place in (LOCAL, SWARM) if is_below(file, place.suites)):
            seconds[Part(file, place.name, rank(file) % _UNKNOWN_CASES, _UNKNOWN_CASES)] = (
                MAX_PART_S
            )

    chosen = []
    remaining_s = {place: float(limit) for place, limit in SLICE_S.items()}
    for part in sorted(seconds, key=rank):
        if seconds[part] <= remaining_s[part.place]:
            remaining_s[part.place] -= seconds[part]
            chosen.append(part)
    return chosen


def promises_not_shown(shown: Mapping[str, Sequence[str]]) -> list[str]:
    """Return a line for each promise without a passed case. `shown` has those of each place."""
    both, swarm_only = SELECTION["promises"]["both_backends"], SELECTION["promises"]["swarm"]
    return [
        f'FAILED: no {place} case with the mark promise("{name}") has passed: {promise}'
        for place, promises in ((LOCAL.name, both), (SWARM.name, both | swarm_only))
        for name, promise in promises.items()
        if name not in shown.get(place, ())
    ]
