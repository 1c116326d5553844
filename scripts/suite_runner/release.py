"""`scripts/test release`: runs jobs of the release tier, and stores their results."""

from __future__ import annotations

import hashlib
import json
import os
import re
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import asdict, dataclass, replace

import workspace
from private_engine.commands import report
from private_engine.errors import LabError

from suite_runner.execution import Outcome
from suite_runner.plan import Plan
from suite_runner.release_jobs import JOBS, OUTPUT_DIRECTORY, Job
from suite_runner.reports import DOCUMENTS_VARIABLE

RESULTS = workspace.ROOT / OUTPUT_DIRECTORY
FORMAT_VERSION = 2


@dataclass(frozen=True)
class Result:
    """The last run of a job."""

    #: Ends with `+` if the clone had uncommitted changes.
    commit: str
    #: A hash of the files that can affect the job. The result holds as long as they are unchanged.
    digest: str
    #: The documents that the job has opened.
    documents: list[str]
    minutes: float
    passed: bool
    #: The tests that passed only in their rerun.
    flaky: list[str]
    #: Counts the runs of the job with the same files.
    attempt: int


def run_jobs(names: Sequence[str], execute: Callable[[Plan], Outcome]) -> int:
    """Run these jobs, or else those that haven't passed for the current files.

    Prints the table of all jobs, and returns 1 if one of the jobs that it ran has failed.
    """
    RESULTS.mkdir(parents=True, exist_ok=True)
    pending = [JOBS[name] for name in names] or [job for job in JOBS.values() if not _holds(job)]
    passed = [_run_job(job, execute) for job in pending]
    print()
    print_table()
    return int(not all(passed))


def print_table() -> int:
    """Print each job's last result. Return 1 unless all have passed for the current files."""
    print(f"{'job':15}  commit     minutes  result")
    for name, job in JOBS.items():
        if not (result := _load(job)):
            print(f"{name:35}  not run")
            continue
        remarks = ["passed" if result.passed else "FAILED"]
        if result.attempt > 1:
            remarks.append(f"in run {result.attempt} with these files")
        if not _is_current(job, result):
            remarks.append("but its files have changed")
        print(f"{name:15}  {result.commit:9}  {result.minutes:7.1f}  {', '.join(remarks)}")
        for test in result.flaky:
            print(f"{'':35}  rerun: {test}")
    return int(not all(map(_holds, JOBS.values())))


def _run_job(job: Job, execute: Callable[[Plan], Outcome]) -> bool:
    print(f"\njob {job.name}", flush=True)
    listing = RESULTS / f"{job.name}.documents"
    listing.write_text("")
    earlier, commit, files, started = _load(job), workspace.commit(), _files(), time.monotonic()
    flaky = []
    try:
        if job.script:
            code = workspace.child(*job.script.split())
        else:
            plan = job.plan(cores=os.cpu_count() or 1)
            outcome = execute(replace(plan, env={**plan.env, DOCUMENTS_VARIABLE: str(listing)}))
            code, flaky = outcome.conclude(may_rerun=True), outcome.flaky
            if not (code or flaky or any(run.passed for run in outcome.reports.values())):
                print("FAILED: all tests of the job were skipped")
                code = 1
    except LabError as error:  # the other jobs may still be able to run
        code = report(error)
    documents = sorted({*listing.read_text().splitlines()})
    digest, minutes = _digest(job, files, documents), (time.monotonic() - started) / 60
    attempt = earlier.attempt + 1 if earlier and earlier.digest == digest else 1
    result = Result(commit, digest, documents, minutes, code == 0, flaky, attempt)
    stored = {"format": FORMAT_VERSION, "result": asdict(result)}
    (RESULTS / f"{job.name}.json").write_text(json.dumps(stored, indent=2))
    return result.passed


def _load(job: Job) -> Result | None:
    """Return the job's last result. An unreadable one counts as none, so the job runs again."""
    try:
        stored = json.loads((RESULTS / f"{job.name}.json").read_text())
        return Result(**stored["result"]) if stored["format"] == FORMAT_VERSION else None
    except (OSError, ValueError, LookupError, TypeError):
        return None


def _holds(job: Job) -> bool:
    result = _load(job)
    return result is not None and result.passed and _is_current(job, result)


def _is_current(job: Job, result: Result) -> bool:
    return result.digest == _digest(job, _files(), result.documents)


def _files() -> dict[str, bytes]:
    """Return the mode and content of each file that git doesn't ignore."""
    paths = {name: workspace.ROOT / name for name in workspace.files()}
    return {
        name: b"%d" % os.access(path, os.X_OK) + path.read_bytes() for name, path in paths.items()
    }


def _digest(job: Job, files: dict[str, bytes], documents: Collection[str]) -> str:
    imported = {
        module.decode().replace(".", "/") + ".py"
        for name, content in files.items()
        if name.endswith(".py")
        for module in re.findall(rb"tests(?:\.\w+)*\.test_\w+", content)
    }
    digest = hashlib.sha256()
    for name, content in sorted(files.items()):
        if job.is_affected_by(name, documents, imported):
            digest.update(f"{name}\0{len(content)}\0".encode() + content)
    return digest.hexdigest()
