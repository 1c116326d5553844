"""The end-to-end cases of CI: one for each promise on each backend, and a slice of the others."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby

from suite_runner.plan import LOCAL, SELECTION, SWARM
from suite_runner.records import PassedCase
from suite_runner.reports import file_of

#: By place, the sum of the recorded seconds of a slice. The place's processes share it.
SLICE_S = {LOCAL.name: 400, SWARM.name: 240}
#: A slice consists of parts of files, because the cases of a file share fixtures.
MAX_PART_S = 45


def choose_slice(cases: Sequence[PassedCase], seed: str) -> list[PassedCase]:
    """Return as many parts of files as fit into each place's time, in the order of the seed."""

    def rank(part: tuple[list[PassedCase], float]) -> bytes:
        return hashlib.sha256(f"{seed} {part[0][0].test}".encode()).digest()

    chosen = []
    remaining_s = {place: float(seconds) for place, seconds in SLICE_S.items()}
    for part, seconds in sorted(_parts(cases), key=rank):
        if seconds <= remaining_s[part[0].place]:
            remaining_s[part[0].place] -= seconds
            chosen += part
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


def _parts(cases: Sequence[PassedCase]) -> Iterator[tuple[list[PassedCase], float]]:
    """Yield consecutive cases of one file and place, and the seconds that they take alone."""
    for _, grouped in groupby(cases, key=lambda case: (file_of(case.test), case.place)):
        of_file = [*grouped]
        # Any part may need the file's most expensive fixture.
        shared_setup_s = max(case.setup_seconds for case in of_file)
        part: list[PassedCase] = []
        seconds = 0.0
        for case in of_file:
            case_s = case.seconds + case.setup_seconds
            if part and seconds + case_s > MAX_PART_S:
                yield part, seconds + shared_setup_s
                part, seconds = [], 0.0
            part.append(case)
            seconds += case_s
        yield part, seconds + shared_setup_s
