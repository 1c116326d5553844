"""Saves all that the judge needs, so that a run can be judged again without its controller."""

from __future__ import annotations

import dataclasses
import json
import shutil
from pathlib import Path

from tests.faults import ledger
from tests.faults.judge.verdict import Rules
from tests.journeys.day.soak import Soak

RULES, LOGS, REPORT = "rules.json", "logs", "report.txt"


def save(soak: Soak, directory: Path) -> None:
    """Write the ledger, the rules and the logs. Replaces the evidence of an earlier run."""
    directory.mkdir(parents=True, exist_ok=True)
    (directory / REPORT).unlink(missing_ok=True)
    shutil.rmtree(directory / LOGS, ignore_errors=True)
    ledger.write(soak.snapshot(), directory)
    (directory / RULES).write_text(json.dumps(dataclasses.asdict(soak.rules), indent=2))
    (directory / "jobs_ls.json").write_text(json.dumps(soak.jobs))
    (directory / "progress.txt").write_text("".join(f"{line}\n" for line in soak.progress))
    soak.deployment.save_logs(directory / LOGS)


def load(directory: Path) -> tuple[ledger.Ledger, Rules]:
    rules = Rules(**json.loads((directory / RULES).read_text()))
    logs = directory / LOGS
    files = [*logs.glob("controller.log*"), *logs.glob("funker_*.log")]
    lines = [line for file in files for line in file.read_text(errors="replace").splitlines()]
    return dataclasses.replace(ledger.read(directory), controller_log=lines), rules
