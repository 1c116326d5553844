"""Contenders, their alternating turns, and the comparison of their results with a target."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Self

from benchmarks.report import Report, Target, at_least, at_most, number, percentile

#: Long enough for connections, caches and the first replicas.
WARM_UP_S = 3


@dataclass(frozen=True)
class Contender:
    name: str
    #: A few words for the chart: what distinguishes it from the others.
    caption: str
    #: How it is configured, and what it does and doesn't guarantee.
    guarantees: str

    @property
    def is_funker(self) -> bool:
        return self.name.startswith("Funker")


class Turn(NamedTuple):
    """What one contender achieved in one turn."""

    #: A rate or a duration.
    value: float
    #: 0 if it doesn't apply.
    p99_ms: float
    #: The servers' CPU time per request, where it is measured.
    cpu_us: float = 0.0


#: Puts load on a contender for this many seconds.
Load = Callable[[int], Turn]


@dataclass(frozen=True)
class Schedule:
    turns: int
    seconds: int

    @property
    def short_seconds(self) -> int:
        """The length of a short turn."""
        return math.ceil(self.seconds * 2 / 3)

    def run(
        self, compared: Mapping[Contender, Load], context: Mapping[Contender, Load] | None = None
    ) -> dict[Contender, list[Turn]]:
        """Give each compared contender all turns, and then each one in `context` a short one.

        The order rotates, because each turn affects the next. A warm-up comes first, and isn't
        counted. The context comes last, because some isolations start replicas long after a load.
        """
        warm_up_s = min(WARM_UP_S, self.seconds)
        for load in compared.values():
            load(warm_up_s)
        results: dict[Contender, list[Turn]] = {contender: [] for contender in compared}
        contenders = list(compared)
        for turn in range(self.turns):
            first = turn % len(contenders)
            for contender in contenders[first:] + contenders[:first]:
                results[contender].append(compared[contender](self.seconds))
        for contender, load in (context or {}).items():
            load(warm_up_s)
            results[contender] = [load(self.short_seconds)]
        return results


@dataclass(frozen=True)
class Comparison:
    """One figure of several contenders. The ratio and the target apply to the first one."""

    work: str
    unit: str
    #: By contender, the result of each turn.
    samples: Mapping[Contender, list[float]]
    #: The rival to which ratios and the target refer.
    reference: Contender
    target_ratio: float | None
    higher_is_better: bool
    #: By contender, the 99th percentile of the latency in each turn. Empty if it doesn't apply.
    p99_samples: Mapping[Contender, list[float]] = field(default_factory=dict)

    @classmethod
    def of_turns(
        cls,
        work: str,
        unit: str,
        results: Mapping[Contender, Sequence[Turn]],
        *,
        reference: Contender,
        target_ratio: float | None,
        higher_is_better: bool = True,
    ) -> Self:
        samples = {name: [turn.value for turn in turns] for name, turns in results.items()}
        p99s = {name: [turn.p99_ms for turn in turns] for name, turns in results.items()}
        return cls(work, unit, samples, reference, target_ratio, higher_is_better, p99s)

    @property
    def subject(self) -> Contender:
        return next(iter(self.samples))

    def median(self, contender: Contender) -> float:
        return percentile(self.samples[contender], 50)

    def p99_ms(self, contender: Contender) -> float | None:
        """Return the median of the turns' 99th percentiles."""
        samples = self.p99_samples.get(contender)
        return percentile(samples, 50) if samples and any(samples) else None

    def target(self, contender: Contender) -> Target | None:
        if contender != self.subject or self.target_ratio is None:
            return None
        bound = at_least if self.higher_is_better else at_most
        rule = f"{self.target_ratio:g} of {self.reference.name}"
        return bound(self.target_ratio * self.median(self.reference), rule)

    def add_to(self, report: Report) -> None:
        for contender, samples in self.samples.items():
            report.add(
                f"{self.work}, {contender.name}",
                self.median(contender),
                self.unit,
                floor=self.median(self.reference) if contender.is_funker else None,
                floor_is=self.reference.name if contender.is_funker else "",
                target=self.target(contender),
                p99_ms=self.p99_ms(contender),
            )
            print(f"    turns: {', '.join(map(number, samples))}", flush=True)
