"""Saves diagnostics, so that a run's failures can be explained after its controller is removed."""

from __future__ import annotations

import dataclasses
import json
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from tests.faults.ledger import RUNS
from tests.journeys.day.day import Day


def save(day: Day, directory: Path) -> None:
    """Write the ledger, each `funker ls`, the jobs, the measurements and the logs."""
    directory.mkdir(parents=True, exist_ok=True)
    records: dict[str, Iterable[Any]] = {
        "faults": sorted(day.faults),
        "promises": day.promises,
        "troubles": day.troubles,
        "calls": day.calls,
        "ls": day.listings,
        "usage": day.usage,
    }
    for name, entries in records.items():
        _write(directory / f"{name}.jsonl", map(dataclasses.asdict, entries))
    _write(directory / "jobs.jsonl", day.jobs)
    _write(directory / "notifications.jsonl", (each._asdict() for each in day.notifications))
    (directory / "progress.txt").write_text("".join(f"{line}\n" for line in day.progress))
    shutil.copy(day.place.ground.directory / RUNS, directory)
    day.place.save_logs(directory / "logs")


def controller_log(directory: Path) -> list[str]:
    """Return the lines that the controller has written, from the saved logs."""
    logs = directory / "logs"
    files = [*logs.glob("controller.log*"), *logs.glob("funker_*.log")]
    return [line for file in files for line in file.read_text(errors="replace").splitlines()]


def _write(file: Path, records: Iterable[Any]) -> None:
    file.write_text("".join(json.dumps(record) + "\n" for record in records))
