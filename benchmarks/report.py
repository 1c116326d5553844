"""Prints and writes the measurements of a benchmark, each with its floor and its target.

A benchmark is a module `benchmarks/NAME.py`, run by `scripts/bench NAME`:

    from benchmarks.report import Report, at_most_times, main, percentile

    def measure(report: Report) -> None:
        floor = percentile(bare_round_trips(), 50)
        value = percentile(calls(), 50)
        report.add(
            "direct call, median", value, "ms",
            floor=floor, floor_is="bare ZeroMQ connect and round trip, same overlay",
            target=at_most_times(1.5, floor),
        )

    if __name__ == "__main__":
        main("direct", measure)

A floor is the minimum that the same machine needs for the task. It is measured in the same run,
because absolute numbers vary between machines. Each measurement is printed as soon as it is added.
`--json FILE` writes all measurements. `--check` exits with 1 if a target is missed (2 is a usage
error). Benchmarks that draw a chart take its path from `report.plot` (`--plot FILE`). Those
that pass `publishes=True` write their section of the docs into `report.publish` (`--publish DIR`).

Each keyword argument of `main` becomes an option with this default, and `measure` gets the value
under the same name:

    main("sustained", measure, seconds=300.0)        # --seconds 20

With a non-default value, the output notes that this isn't a full run. A tuple lists choices, the
default first. A run with any of the choices is a full run:

    main("recycle", measure, backend=("swarm", "local"))        # --backend local
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import sys
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any


@dataclass(frozen=True)
class Target:
    """A bound for a figure, in the figure's unit. `rule` explains the bound."""

    kind: str
    bound: float
    rule: str

    def met_by(self, value: float) -> bool:
        return value <= self.bound if self.kind == "at most" else value >= self.bound


def at_most(bound: float, rule: str) -> Target:
    """For sizes and counts: at_most(0, "no request is lost")."""
    return Target("at most", bound, rule)


def at_least(bound: float, rule: str) -> Target:
    """For counts and shares: at_least(calls, "all of them")."""
    return Target("at least", bound, rule)


def at_most_times(ratio: float, floor: float) -> Target:
    """For times and costs. A ratio to a floor from the same run holds on any machine."""
    return at_most(ratio * floor, f"{ratio:g} times the floor")


def at_least_times(ratio: float, floor: float) -> Target:
    """For rates."""
    return at_least(ratio * floor, f"{ratio:g} of the floor")


@dataclass(frozen=True)
class Figure:
    """A measured figure. `floor` has the same unit as `value`, or is None."""

    name: str
    value: float
    unit: str
    floor: float | None = None
    floor_is: str = ""
    target: Target | None = None
    #: The 99th percentile of the latency while the figure was measured.
    p99_ms: float | None = None

    @property
    def ratio(self) -> float | None:
        """The figure as a multiple of the floor. 1.0 is the best possible value."""
        return self.value / self.floor if self.floor else None

    @property
    def met(self) -> bool:
        return self.target is None or self.target.met_by(self.value)

    def __str__(self) -> str:
        line = f"{self.name}: {number(self.value)} {self.unit}"
        if self.p99_ms is not None:
            line += f", p99 {number(self.p99_ms)} ms"
        if self.floor is not None:
            ratio = "" if self.ratio is None else f", ratio {self.ratio:.2f}"
            line += f"\n    floor {number(self.floor)} {self.unit} ({self.floor_is}){ratio}"
        if self.target is not None:
            bound = f"{self.target.kind} {number(self.target.bound)} {self.unit}"
            verdict = "met" if self.met else "MISSED"
            line += f"\n    target {bound} ({self.target.rule}): {verdict}"
        return line

    def as_json(self) -> dict[str, Any]:
        return {**asdict(self), "ratio": self.ratio, "met": self.met}


@dataclass
class Report:
    """The figures of one run of a benchmark, in the order of measurement."""

    benchmark: str
    figures: list[Figure] = field(default_factory=list)
    #: Options with choices, and the chosen values.
    chosen: dict[str, str] = field(default_factory=dict)
    #: Options with another value than the default, which make this less than a full run.
    changed: dict[str, Any] = field(default_factory=dict)
    #: The file for a chart, if the user wants one.
    plot: Path | None = None
    #: The directory of the docs, if the user wants the figures written there.
    publish: Path | None = None

    def add(
        self,
        name: str,
        value: float,
        unit: str,
        *,
        floor: float | None = None,
        floor_is: str = "",
        target: Target | None = None,
        p99_ms: float | None = None,
    ) -> Figure:
        """Add a figure, and print it."""
        figure = Figure(name, value, unit, floor, floor_is, target, p99_ms)
        self.figures.append(figure)
        print(figure, flush=True)
        return figure

    @property
    def missed(self) -> list[Figure]:
        return [figure for figure in self.figures if not figure.met]

    def write(self, file: Path) -> None:
        """Write the benchmark, the machine, the options and all figures as one JSON object."""
        machine = {
            "cpus": os.cpu_count(),
            "kernel": platform.release(),
            "architecture": platform.machine(),
            "python": platform.python_version(),
        }
        figures = [figure.as_json() for figure in self.figures]
        content = {
            "benchmark": self.benchmark,
            "machine": machine,
            "met": not self.missed,
            "chosen": self.chosen,
            "changed": self.changed,
            "figures": figures,
        }
        file.write_text(json.dumps(content, indent=2) + "\n")


def main(
    benchmark: str,
    measure: Callable[..., None],
    *,
    publishes: bool = False,
    **options: float | str | tuple[str, ...],
) -> None:
    """Run the benchmark as a program with --json, --check and the options, and end the process."""
    parser = argparse.ArgumentParser(prog=f"bench {benchmark}")
    parser.add_argument("--json", type=Path, metavar="FILE")
    parser.add_argument("--check", action="store_true")
    parser.add_argument("--plot", type=Path, metavar="FILE")
    if publishes:
        parser.add_argument("--publish", type=Path, metavar="DIR", help=argparse.SUPPRESS)
    for name, default in options.items():
        if isinstance(default, tuple):
            parser.add_argument(f"--{name}", choices=default, default=default[0])
        else:
            help_text = f"({default})"
            parser.add_argument(f"--{name}", type=type(default), default=default, help=help_text)
    arguments = parser.parse_args()
    values = {name: getattr(arguments, name) for name in options}
    report = Report(benchmark, plot=arguments.plot, publish=getattr(arguments, "publish", None))
    for name, value in values.items():
        if isinstance(options[name], tuple):
            report.chosen[name] = value
        elif value != options[name]:
            report.changed[name] = value
    if report.publish and report.changed:
        parser.error(f"--publish needs a full run, so leave out --{next(iter(report.changed))}")
    for name, value in report.changed.items():
        print(f"not a full run: --{name} is {value}, not {options[name]}", flush=True)
    try:
        measure(report, **values)
    finally:
        # After a failure, the figures until then are still useful.
        if arguments.json:
            report.write(arguments.json)
    print(f"\n{len(report.figures)} figures, {len(report.missed)} targets missed", flush=True)
    sys.exit(1 if arguments.check and report.missed else 0)


def percentile(values: Sequence[float], percent: float) -> float:
    """Return the smallest value that at least `percent` percent of the values don't exceed.

    50 is the median. Raises ValueError if there are no values.
    """
    if not values:
        raise ValueError("no values to take a percentile of")
    rank = -(-len(values) * percent // 100)
    return sorted(values)[max(int(rank), 1) - 1]


def number(value: float) -> str:
    """Format with three significant digits. Measurements aren't more precise."""
    return f"{value:.0f}" if abs(value) >= 100 else f"{value:.3g}"
