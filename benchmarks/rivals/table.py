"""Formats comparisons as a Markdown table."""

from __future__ import annotations

from collections.abc import Sequence

from benchmarks.rig.publishing import rounded
from benchmarks.rivals.comparison import Comparison, Contender

HEADER = "| Work | Funker | Rival | Ratio | For context, one turn each |\n|---|---|---|---|---|"


def markdown(comparisons: Sequence[Comparison]) -> str:
    return "\n".join([HEADER, *map(_row, comparisons)])


def _row(comparison: Comparison) -> str:
    ours = comparison.subject
    rival = comparison.reference
    context = [
        f"{contender.name.removeprefix('Funker, ')}: {_figure(comparison, contender)}"
        for contender in comparison.samples
        if contender not in (ours, rival)
    ]
    cells = [
        f"{comparison.work}{ours.name.removeprefix('Funker')}: {comparison.unit}",
        _figure(comparison, ours),
        f"{rival.name}: {_figure(comparison, rival)}",
        f"**{comparison.median(ours) / comparison.median(rival):.2f}**",
        "<br>".join(context),
    ]
    return f"| {' | '.join(cells)} |"


def _figure(comparison: Comparison, contender: Contender) -> str:
    figure = rounded(comparison.median(contender))
    p99_ms = comparison.p99_ms(contender)
    return figure if p99_ms is None else f"{figure} (p99 {rounded(p99_ms)} ms)"
