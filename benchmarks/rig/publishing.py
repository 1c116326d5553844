"""Writes the figures of a run into the benchmark's section of docs/benchmarks.md."""

from __future__ import annotations

import os
import platform
import re
import time
from pathlib import Path

from benchmarks.report import Report

PAGE = "benchmarks.md"


def replace_section(report: Report, markdown: str) -> None:
    """Replace the text between the benchmark's two markers on the page."""
    assert report.publish is not None
    page = report.publish / PAGE
    begin = f"<!-- begin: scripts/bench {report.benchmark} --publish -->"
    end = "<!-- end -->"
    before, _, rest = page.read_text().partition(begin)
    _, found, after = rest.partition(end)
    if not found:
        raise SystemExit(f"{page} has no section from {begin} to {end}")
    page.write_text(f"{before}{begin}\n\n{markdown}\n\n{end}{after}")
    print(f"wrote {page}")


def rounded(value: float) -> str:
    """Format with three significant digits and a thousands separator."""
    return f"{float(f'{value:.3g}'):,g}"


def machine() -> str:
    """Describe the machine, and how busy other programs keep it during the next second."""
    model = re.search(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    idle_before, total_before = _cpu_ticks()
    time.sleep(1)
    idle, total = _cpu_ticks()
    busy = 1 - (idle - idle_before) / (total - total_before)
    return (
        f"Measured on {os.cpu_count()} cores ({model[1] if model else platform.machine()}),"
        f" {busy:.0%} busy before the run, with Python {platform.python_version()}."
    )


def _cpu_ticks() -> tuple[int, int]:
    """Return the machine's idle ticks and all ticks: see proc_stat(5)."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]
    return ticks[3] + ticks[4], sum(ticks)
