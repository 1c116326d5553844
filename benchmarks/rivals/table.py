"""Formats comparisons as a Markdown table."""

from __future__ import annotations

from collections.abc import Sequence

from benchmarks.rig.publishing import rounded
from benchmarks.rivals.comparison import Comparison

HEADER = "| Work | Funker | Rivals | Ratio to the first rival | Target |\n|---|---|---|---|---|"


def markdown(comparisons: Sequence[Comparison]) -> str:
    return "\n".join([HEADER, *map(_row, comparisons)])


def _row(comparison: Comparison) -> str:
    ours, *others = comparison.samples
    value = comparison.median(ours)
    funker = [f"**{rounded(value)}**"]
    funker += [
        f"{rounded(comparison.median(contender))} with {contender.name.removeprefix('Funker, ')}"
        for contender in others
        if contender.is_funker
    ]
    rivals = [contender for contender in others if not contender.is_funker]
    rivals.sort(key=lambda rival: rival != comparison.reference)
    target = comparison.target(ours)
    assert target is not None
    cells = [
        f"{comparison.work}: {comparison.unit}",
        "; ".join(funker),
        "; ".join(f"{rival.name} {rounded(comparison.median(rival))}" for rival in rivals),
        f"{value / comparison.median(comparison.reference):.2f}",
        f"{target.kind} {comparison.target_ratio:g}: {'met' if target.met_by(value) else 'missed'}",
    ]
    return f"| {' | '.join(cells)} |"
