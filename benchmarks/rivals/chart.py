"""Draws the comparisons as an SVG bar chart, with a panel for each group.

Bars start at zero, and those of a panel share a linear scale. The chart has its own background, so
it is readable on any page, and it follows the reader's colour scheme.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from html import escape

from benchmarks.rig.publishing import rounded
from benchmarks.rivals.comparison import Comparison, Contender

# Sizes in pixels.
WIDTH = 860
MARGIN = 28
COLUMNS = 2
COLUMN_GAP = 44
PANEL_WIDTH = (WIDTH - 2 * MARGIN - COLUMN_GAP) // COLUMNS
HEADING_HEIGHT = 50
ROW_HEIGHT = 41
BAR_HEIGHT = 14
VALUE_WIDTH = 130
PANEL_GAP = 20
FOOTNOTE_HEIGHT = 16

STYLE = """
text{font:13px system-ui,-apple-system,"Segoe UI",sans-serif;fill:#1f2328}
.title{font-size:15px;font-weight:600}.value{font-weight:600}.small{font-size:11px;font-weight:400}
.card{fill:#fff;stroke:#d8dee4}.soft{fill:#656d76}.range{stroke:#1f2328;opacity:.6;fill:none}
.funker{fill:#7c5cff}.variant{fill:#c4b5ff}.rival{fill:#afb8c1}
@media(prefers-color-scheme:dark){
text{fill:#e6edf3}.card{fill:#0d1117;stroke:#30363d}.soft{fill:#9198a1}.range{stroke:#e6edf3}
.funker{fill:#a48bff}.variant{fill:#5d4ba8}.rival{fill:#545d68}}
"""


def draw(groups: Sequence[Sequence[Comparison]], footnotes: Sequence[str]) -> str:
    """Return the chart. A panel shows the comparisons that have the unit of its group's first."""
    panels = [[row for row in group if row.unit == group[0].unit] for group in groups]
    elements: list[str] = []
    top = MARGIN
    for first in range(0, len(panels), COLUMNS):
        side_by_side = panels[first : first + COLUMNS]
        for column, panel in enumerate(side_by_side):
            elements += _panel(panel, MARGIN + column * (PANEL_WIDTH + COLUMN_GAP), top)
        rows = max(len(_bars(panel)) for panel in side_by_side)
        top += HEADING_HEIGHT + rows * ROW_HEIGHT + PANEL_GAP
    method = "Bars are medians of alternating turns; thin lines span all turns."
    for footnote in (f"{method} Clients and servers share the cores.", *footnotes):
        elements.append(_text(MARGIN, top, "soft small", escape(footnote)))
        top += FOOTNOTE_HEIGHT
    height = top + MARGIN - FOOTNOTE_HEIGHT
    size = f'viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" height="{height}"'
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img">',
            "<title>Funker beside its rivals</title>",
            f"<style>{STYLE}</style>",
            f'<rect class="card" x=".5" y=".5" width="{WIDTH - 1}" height="{height - 1}" rx="12"/>',
            *elements,
            "</svg>\n",
        ]
    )


def _bars(comparisons: Sequence[Comparison]) -> list[tuple[Comparison, Contender]]:
    """Return a panel's bars. A rival that several comparisons of the same work share has one."""
    bars = {
        (comparison.work, contender): (comparison, contender)
        for comparison in comparisons
        for contender in comparison.samples
    }
    return list(bars.values())


def _panel(comparisons: Sequence[Comparison], left: int, top: int) -> Iterator[str]:
    first = comparisons[0]
    better = "higher" if first.higher_is_better else "lower"
    yield _text(left, top + 12, "title", escape(first.work.partition(", ")[0]))
    yield _text(left, top + 31, "soft", escape(f"{first.unit}, {better} is better"))

    largest = max(max(samples) for row in comparisons for samples in row.samples.values())
    scale = (PANEL_WIDTH - VALUE_WIDTH) / largest
    top += HEADING_HEIGHT
    for comparison, contender in _bars(comparisons):
        condition = comparison.work.partition(", ")[2]
        name = f"{contender.name}, {condition}" if condition else contender.name
        yield _text(left, top + 10, "name", escape(name) + _note(contender.caption))
        yield from _bar(comparison, contender, scale, left, top + 16)
        top += ROW_HEIGHT


def _bar(
    comparison: Comparison, contender: Contender, scale: float, left: int, top: int
) -> Iterator[str]:
    if contender == comparison.subject:
        style = "funker"
    else:
        style = "variant" if contender.is_funker else "rival"
    median = comparison.median(contender)
    size = f'width="{median * scale:.1f}" height="{BAR_HEIGHT}"'
    yield f'<rect class="{style}" x="{left}" y="{top}" {size} rx="2"/>'
    low = left + min(comparison.samples[contender]) * scale
    high = left + max(comparison.samples[contender]) * scale
    yield f'<path class="range" d="M{low:.1f} {top + BAR_HEIGHT / 2}H{high:.1f}"/>'
    p99_ms = comparison.p99_ms(contender)
    label = rounded(median) + ("" if p99_ms is None else _note(f"p99 {rounded(p99_ms)} ms"))
    yield _text(math.ceil(high) + 7, top + BAR_HEIGHT - 2, "value", label)


def _note(text: str) -> str:
    return f'<tspan class="soft small" dx="8">{escape(text)}</tspan>'


def _text(x: int, y: int, style: str, markup: str) -> str:
    return f'<text class="{style}" x="{x}" y="{y}">{markup}</text>'
