"""The comparison with rivals: turns, targets, checked results, and what gets published."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

import pytest

from benchmarks.report import Report
from benchmarks.rig import publishing
from benchmarks.rivals import chart, table
from benchmarks.rivals.apps import client
from benchmarks.rivals.comparison import Comparison, Contender, take_turns

DOCS = Path(__file__).resolve().parents[3] / "docs"
NONE = Contender("Funker, isolation none", "", "")
PROCESS = Contender("Funker, isolation process", "", "")
RIVAL = Contender("A & B", "", "")
SAMPLES = {NONE: [1400.0, 1500.0, 9000.0], PROCESS: [250.0] * 3, RIVAL: [1000.0] * 3}
RATE = Comparison("Jobs", "jobs/s", SAMPLES, RIVAL, 1.0, higher_is_better=True)
COST = Comparison("Jobs", "ms", SAMPLES, RIVAL, 1.2, higher_is_better=False)


def test_the_order_rotates_and_the_warm_up_turn_is_not_counted() -> None:
    clock = partial(next, iter(range(100)))
    assert take_turns({NONE: clock, RIVAL: clock}, 2) == {NONE: [3, 4], RIVAL: [2, 5]}


def test_only_the_median_of_the_first_contender_has_a_target() -> None:
    report = Report("rivals")
    RATE.add_to(report)
    COST.add_to(report)
    assert [(figure.value, figure.unit) for figure in report.missed] == [(1500, "ms")]


def test_a_wrong_result_ends_the_measurement() -> None:
    def submit(value: int):
        return lambda: 0 if value == 7 else value + 1

    with ThreadPoolExecutor() as threads, pytest.raises(RuntimeError, match="0, not 8"):
        client.jobs_per_second(submit, 10, threads)


def test_the_table_shows_a_missed_target() -> None:
    assert table.markdown([COST]).splitlines()[-1] == (
        "| Jobs: ms | **1,500**; 250 with isolation process | A & B 1,000 | 1.50"
        " | at most 1.2: missed |"
    )


def test_the_bars_are_proportional_to_the_medians() -> None:
    svg = ElementTree.fromstring(chart.draw([[RATE, COST]], ["<machine>"], turns=3))
    _, *bars = svg.findall("{*}rect")
    widths = [float(bar.attrib["width"]) for bar in bars]
    assert [width / widths[-1] for width in widths] == pytest.approx([1.5, 0.25, 1], rel=0.01)


@pytest.mark.parametrize("benchmark", ["rivals", "overhead"])
def test_publishing_replaces_only_the_section_of_the_benchmark(
    benchmark: str, tmp_path: Path
) -> None:
    original = (DOCS / publishing.PAGE).read_text()
    page = tmp_path / publishing.PAGE
    page.write_text(original)
    for figures in ("FIRST RUN", "SECOND RUN"):
        publishing.replace_section(Report(benchmark, publish=tmp_path), figures)
    before, after = page.read_text().split("\n\nSECOND RUN\n\n")
    assert original.startswith(before)
    assert original.endswith(after)
    assert "<!--" not in original[len(before) : -len(after)]
