"""The last result of each release job: how it is stored, and the table that shows it."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from suite_runner.release_jobs import MAX_MINUTES

FORMAT_VERSION = 1


@dataclass(frozen=True)
class Result:
    """One run of a job."""

    #: Ends with `+` if the clone had uncommitted changes.
    commit: str
    #: A hash of all files of the clone. A result holds only for this code.
    code_digest: str
    minutes: float
    passed: bool


def save(directory: Path, job: str, result: Result) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    stored = {"format": FORMAT_VERSION, "result": asdict(result)}
    (directory / f"{job}.json").write_text(f"{json.dumps(stored)}\n")


def load(directory: Path, job: str) -> Result | None:
    """Return the job's last result. An unreadable one counts as none, so the job runs again."""
    try:
        stored = json.loads((directory / f"{job}.json").read_text())
        return Result(**stored["result"]) if stored["format"] == FORMAT_VERSION else None
    except (OSError, ValueError, LookupError, TypeError):
        return None


def has_passed(result: Result | None, code_digest: str) -> bool:
    """Whether the job has passed for this code."""
    return result is not None and result.passed and result.code_digest == code_digest


def table(results: Mapping[str, Result | None], code_digest: str) -> list[str]:
    """Return the lines of a table with one row for each job."""
    rows: list[Sequence[str]] = [("job", "commit", "minutes", "result")]
    for job, result in results.items():
        if result is None:
            rows.append((job, "", "", "not run"))
        else:
            minutes = f"{result.minutes:.1f}"
            rows.append((job, result.commit, minutes, _outcome(result, code_digest)))
    width = max(len(row[0]) for row in rows)
    return [f"{row[0]:{width}}  {row[1]:9}  {row[2]:>7}  {row[3]}" for row in rows]


def _outcome(result: Result, code_digest: str) -> str:
    remarks = ["passed" if result.passed else "FAILED"]
    if result.code_digest != code_digest:
        remarks.append("but the code has changed")
    if result.minutes > MAX_MINUTES:
        remarks.append(f"over {MAX_MINUTES} minutes")
    return ", ".join(remarks)
