"""The comparison with rivals: turns, targets, checked results, and what gets published."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from xml.etree import ElementTree

import pytest

from benchmarks.report import Report
from benchmarks.rig import publishing
from benchmarks.rivals import chart, results, table
from benchmarks.rivals.apps import client
from benchmarks.rivals.comparison import Comparison, Contender, Schedule, Turn

DOCS = Path(__file__).resolve().parents[3] / "docs"
NONE = Contender("Funker, isolation none", "", "")
PROCESS = Contender("Funker, isolation process", "", "")
RIVAL = Contender("A & B", "", "")
SAMPLES = {NONE: [1400.0, 1500.0, 9000.0], PROCESS: [250.0] * 3, RIVAL: [1000.0] * 3}
RATE = Comparison("Jobs", "jobs/s", SAMPLES, RIVAL, 1.0, higher_is_better=True)
COST = Comparison("Jobs", "ms", SAMPLES, RIVAL, 1.2, higher_is_better=False)


def test_the_order_rotates_after_a_warm_up_and_the_context_comes_last() -> None:
    durations: list[int] = []

    def load(seconds: int) -> Turn:
        durations.append(seconds)
        return Turn(len(durations), 0)

    measured = Schedule(turns=2, seconds=15).run({NONE: load, RIVAL: load}, {PROCESS: load})
    positions = {name: [turn.value for turn in turns] for name, turns in measured.items()}
    assert positions == {NONE: [3, 6], RIVAL: [4, 5], PROCESS: [8]}
    assert durations == [3, 3, 15, 15, 15, 15, 3, 10]


def test_only_the_median_of_the_first_contender_has_a_target() -> None:
    report = Report("rivals")
    RATE.add_to(report)
    COST.add_to(report)
    assert [(figure.value, figure.unit) for figure in report.missed] == [(1500, "ms")]


def test_a_wrong_result_ends_the_measurement() -> None:
    def submit(value: int):
        return lambda: 0 if value == 7 else value + 1

    with ThreadPoolExecutor() as threads, pytest.raises(RuntimeError, match="0, not 8"):
        client.run_jobs(submit, 1, threads)


def test_the_table_shows_the_p99_latency_beside_each_rate() -> None:
    measured = {
        NONE: [Turn(1400, 9), Turn(1500, 30), Turn(9000, 8)],
        RIVAL: [Turn(1000, 12.34)],
        PROCESS: [Turn(250, 1200)],
    }
    rates = Comparison.of_turns("Jobs", "jobs/s", measured, reference=RIVAL, target_ratio=None)
    assert table.markdown([rates]).splitlines()[-1] == (
        "| Jobs, isolation none: jobs/s | 1,500 (p99 9 ms) | A & B: 1,000 (p99 12.3 ms) | **1.50**"
        " | isolation process: 250 (p99 1,200 ms) |"
    )


def test_saved_results_are_loaded_unchanged(tmp_path: Path) -> None:
    measured = {NONE: [Turn(2, 9)], RIVAL: [Turn(1, 12)]}
    rates = Comparison.of_turns("Jobs", "jobs/s", measured, reference=RIVAL, target_ratio=None)
    groups = {"jobs": results.GroupResult([rates, COST], ["2 cores."])}
    file = tmp_path / "results.json"
    assert results.load(file) == {}
    results.save(groups, file)
    assert results.load(file) == groups


def test_groups_from_different_runs_name_their_own_conditions() -> None:
    groups = {
        "jobs": results.GroupResult([RATE], ["2 cores.", "Celery 5."]),
        "workflow": results.GroupResult([COST], ["8 cores.", "Celery 5."]),
    }
    assert results.footnotes(groups) == ["jobs: 2 cores.", "workflow: 8 cores.", "Celery 5."]


def test_the_bars_are_proportional_to_the_medians() -> None:
    svg = ElementTree.fromstring(chart.draw([[RATE, COST]], ["<machine>"]))
    _, *bars = svg.findall("{*}rect")
    widths = [float(bar.attrib["width"]) for bar in bars]
    assert [width / widths[-1] for width in widths] == pytest.approx([1.5, 0.25, 1], rel=0.01)


def test_the_manual_has_no_row_that_compares_funker_with_itself() -> None:
    with_itself = Comparison("Jobs", "jobs/s", SAMPLES, PROCESS, 1.0, higher_is_better=True)
    assert results.GroupResult([with_itself, RATE], []).beside_rivals().comparisons == [RATE]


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
