"""Runs the groups, and writes the chart and the table."""

from __future__ import annotations

import textwrap
from collections.abc import Callable
from functools import partial

from benchmarks.report import Report, main
from benchmarks.rig import publishing
from benchmarks.rivals import chart, function, installed, jobs, table, web_app
from benchmarks.rivals.comparison import Comparison, Schedule

#: Values of `--only` for several groups. `local` is all groups that need no swarm.
ALL = "all"
LOCAL = "local"
WEB_APP = "web-app"
CHART_FILE = "rivals.svg"


def measure(report: Report, *, only: str, turns: int, seconds: int) -> None:
    if report.publish and only != ALL:
        raise SystemExit("--publish needs all groups, including the web app on a swarm")
    schedule = Schedule(turns, seconds)
    groups: dict[str, Callable[[], list[Comparison]]] = {
        "function": partial(function.compare_empty, schedule),
        "waiting": partial(function.compare_waiting, schedule),
        "computing": partial(function.compare_computing, schedule),
        WEB_APP: partial(web_app.compare, schedule),
        "jobs": partial(jobs.compare_jobs, schedule),
        "workflow": partial(jobs.compare_workflows, schedule),
    }
    installed.python()
    versions = ", ".join(f"{name} {version}" for name, version in installed.versions().items())
    machine = publishing.machine()
    print(f"{machine}\n{versions}", flush=True)

    results: dict[str, list[Comparison]] = {}
    for name, compare in groups.items():
        if only in (ALL, name) or (only == LOCAL and name != WEB_APP):
            print(f"\n== {name}", flush=True)
            results[name] = compare()
            for comparison in results[name]:
                comparison.add_to(report)
            _print_guarantees(results[name][0])
    if left_out := [name for name in groups if name not in results]:
        print(f"\nnot measured: {', '.join(left_out)}")

    svg = chart.draw(list(results.values()), [machine, versions])
    if report.plot:
        report.plot.write_text(svg)
    if report.publish:
        (report.publish / CHART_FILE).write_text(svg)
        rows = table.markdown([row for group in results.values() for row in group])
        image = f"![Funker beside its rivals: the figures of the table below]({CHART_FILE})"
        publishing.replace_section(report, f"{image}\n\n{rows}\n\n{machine}\n{versions}.")


def _print_guarantees(comparison: Comparison) -> None:
    print("\nWhat each one guarantees:")
    for contender in comparison.samples:
        text = f"{contender.name}: {contender.guarantees}"
        print(textwrap.fill(text, 100, initial_indent="  ", subsequent_indent="    "), flush=True)


if __name__ == "__main__":
    choices = (ALL, LOCAL, "function", "waiting", "computing", WEB_APP, "jobs", "workflow")
    main("rivals", measure, publishes=True, only=choices, turns=3, seconds=15)
