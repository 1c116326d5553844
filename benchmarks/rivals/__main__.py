"""Runs the groups, and writes the chart and the table."""

from __future__ import annotations

import textwrap
import time
from collections.abc import Callable, Mapping

from benchmarks.report import Report, main
from benchmarks.rig import publishing
from benchmarks.rivals import (
    adopted,
    chart,
    fan_out,
    fresh_process,
    function,
    installed,
    jobs,
    results,
    swarm_function,
    table,
    web_app,
)
from benchmarks.rivals.comparison import Comparison, Schedule
from benchmarks.rivals.results import GroupResult

#: In the order of the table. `scripts/bench` also knows which of them need a swarm.
GROUPS: dict[str, Callable[[Schedule], list[Comparison]]] = {
    "fresh-process": fresh_process.compare,
    "fan-out": fan_out.compare,
    "function": function.compare_empty,
    "swarm-function": swarm_function.compare,
    "waiting": function.compare_waiting,
    "computing": function.compare_computing,
    "web-app": web_app.compare,
    "adopted": adopted.compare,
    "jobs": jobs.compare_jobs,
    "workflow": jobs.compare_workflows,
}
ON_SWARM = ("swarm-function", "web-app", "adopted")
#: By value of `--only`, the groups to measure.
SELECTIONS = {
    "all": [*GROUPS],
    "local": [name for name in GROUPS if name not in ON_SWARM],
    "swarm": [*ON_SWARM],
    **{name: [name] for name in GROUPS},
}
CHART_FILE = "rivals.svg"


def measure(report: Report, *, only: str, turns: int, seconds: int) -> None:
    installed.python()
    versions = ", ".join(f"{name} {version}" for name, version in installed.versions().items())
    conditions = [publishing.machine(), f"{versions}."]
    print(*conditions, sep="\n", flush=True)

    measured: dict[str, GroupResult] = {}
    for name in SELECTIONS[only]:
        print(f"\n== {name}", flush=True)
        started = time.monotonic()
        comparisons = GROUPS[name](Schedule(turns, seconds))
        for comparison in comparisons:
            comparison.add_to(report)
        _print_guarantees(comparisons)
        print(f"\n{name} took {time.monotonic() - started:.0f} s", flush=True)
        measured[name] = GroupResult(comparisons, conditions)
        if report.publish:  # at once, so that a later group's failure doesn't discard this one
            _publish(report, results.load(results.FILE) | measured)
    if left_out := [name for name in GROUPS if name not in measured]:
        print(f"\nnot measured: {', '.join(left_out)}")
    if report.plot:
        report.plot.write_text(_chart(measured))


def _publish(report: Report, groups: Mapping[str, GroupResult]) -> None:
    assert report.publish is not None
    groups = {name: groups[name] for name in GROUPS if name in groups}
    results.save(groups, results.FILE)
    groups = {name: group.beside_rivals() for name, group in groups.items()}
    (report.publish / CHART_FILE).write_text(_chart(groups))
    image = f"![Funker beside its rivals: the figures of the table below]({CHART_FILE})"
    rows = table.markdown([row for group in groups.values() for row in group.comparisons])
    publishing.replace_section(report, "\n\n".join([image, rows, *results.footnotes(groups)]))


def _chart(groups: Mapping[str, GroupResult]) -> str:
    return chart.draw([group.comparisons for group in groups.values()], results.footnotes(groups))


def _print_guarantees(comparisons: list[Comparison]) -> None:
    print("\nWhat each one guarantees:")
    for contender in dict.fromkeys(name for row in comparisons for name in row.samples):
        text = f"{contender.name}: {contender.guarantees}"
        print(textwrap.fill(text, 100, initial_indent="  ", subsequent_indent="    "), flush=True)


if __name__ == "__main__":
    main("rivals", measure, publishes=True, only=tuple(SELECTIONS), turns=3, seconds=15)
