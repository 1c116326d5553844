"""Saves diagnostics, so that a run's failures can be explained after its controller is removed."""

from __future__ import annotations

import dataclasses
import json
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from tests.faults.ledger import RUNS
from tests.journeys.day.soak import Soak


def save(soak: Soak, directory: Path) -> None:
    """Write the ledger, each `funker ls`, the jobs, the measurements and the logs."""
    directory.mkdir(parents=True, exist_ok=True)
    records: dict[str, Iterable[Any]] = {
        "violations": sorted(soak.violations),
        "operations": soak.operations,
        "faults": soak.faults,
        "calls": soak.calls,
        "ls": soak.listings,
        "usage": soak.usage,
    }
    for name, entries in records.items():
        _write(directory / f"{name}.jsonl", map(dataclasses.asdict, entries))
    _write(directory / "jobs.jsonl", soak.jobs)
    _write(directory / "notifications.jsonl", (each._asdict() for each in soak.notifications))
    (directory / "progress.txt").write_text("".join(f"{line}\n" for line in soak.progress))
    shutil.copy(soak.deployment.harness.directory / RUNS, directory)
    soak.deployment.save_logs(directory / "logs")


def controller_log(directory: Path) -> list[str]:
    """Return the lines that the controller has written, from the saved logs."""
    logs = directory / "logs"
    files = [*logs.glob("controller.log*"), *logs.glob("funker_*.log")]
    return [line for file in files for line in file.read_text(errors="replace").splitlines()]


def _write(file: Path, records: Iterable[Any]) -> None:
    file.write_text("".join(json.dumps(record) + "\n" for record in records))
