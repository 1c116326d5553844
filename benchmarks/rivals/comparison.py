"""Contenders, their alternating turns, and the comparison of their results with a target."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TypeVar

from benchmarks.report import Report, Target, at_least, at_most, number, percentile

Result = TypeVar("Result")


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


@dataclass(frozen=True)
class Comparison:
    """One figure of several contenders. The target applies to the first one."""

    work: str
    unit: str
    #: By contender, the result of each turn.
    samples: Mapping[Contender, list[float]]
    #: The rival to which ratios and the target refer.
    reference: Contender
    target_ratio: float
    higher_is_better: bool

    def median(self, contender: Contender) -> float:
        return percentile(self.samples[contender], 50)

    def target(self, contender: Contender) -> Target | None:
        if contender != next(iter(self.samples)):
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
            )
            print(f"    turns: {', '.join(map(number, samples))}", flush=True)


def take_turns(
    measurements: Mapping[Contender, Callable[[], Result]], turns: int
) -> dict[Contender, list[Result]]:
    """Run each measurement once per turn, after a warm-up turn that isn't counted.

    The order rotates, because each measurement affects the next.
    """
    results: dict[Contender, list[Result]] = {contender: [] for contender in measurements}
    contenders = list(measurements)
    for turn in range(turns + 1):
        first = turn % len(contenders)
        for contender in contenders[first:] + contenders[:first]:
            result = measurements[contender]()
            if turn:
                results[contender].append(result)
    return results
