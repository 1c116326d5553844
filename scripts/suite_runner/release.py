"""`scripts/test release`: runs jobs of the release tier, and records their results."""

from __future__ import annotations

import hashlib
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

import workspace
from private_engine.commands import report, run
from private_engine.errors import LabError

from suite_runner import execution, release_results
from suite_runner.plan import Plan
from suite_runner.release_jobs import JOBS, OUTPUT_DIRECTORY, Job, PytestJob, SoakJob, plan_of
from suite_runner.release_results import Result

RESULTS = workspace.ROOT / OUTPUT_DIRECTORY


def run_jobs(names: Sequence[str], *, engine: str) -> int:
    """Run these jobs, or else those that haven't passed for the current code.

    Prints the table of all jobs, and returns 1 if one of the jobs that it ran has failed.
    """
    results = []
    for name in names or _pending_jobs():
        print(f"\njob {name}", flush=True)
        commit, digest, started = _commit(), _code_digest(), time.monotonic()
        passed = _run_job(JOBS[name], engine) == 0
        minutes = (time.monotonic() - started) / 60
        release_results.save(RESULTS, name, Result(commit, digest, minutes, passed))
        results.append(passed)
    print()
    print_table()
    return int(not all(results))


def print_table() -> int:
    """Print each job's last result. Return 1 unless all have passed for the current code."""
    results = {name: release_results.load(RESULTS, name) for name in JOBS}
    digest = _code_digest()
    print(*release_results.table(results, digest), sep="\n")
    return int(not all(release_results.has_passed(result, digest) for result in results.values()))


def list_jobs(names: Sequence[str]) -> int:
    """Print the tests of these jobs, or else the names of all jobs. Return an exit code."""
    if not names:
        print(*JOBS, sep="\n")
    jobs = [JOBS[name] for name in names]
    codes = [execution.list_tests(_plan(job)) for job in jobs if isinstance(job, PytestJob)]
    return next(filter(None, codes), 0)


def _pending_jobs() -> list[str]:
    digest = _code_digest()
    return [
        name
        for name in JOBS
        if not release_results.has_passed(release_results.load(RESULTS, name), digest)
    ]


def _run_job(job: Job, engine: str) -> int:
    if isinstance(job, SoakJob):
        evidence = ("--evidence", str(RESULTS / job.name))
        return workspace.child(str(workspace.SCRIPTS / "day"), *job.arguments, *evidence)
    try:
        if engine and job.env:
            raise LabError(f"{job.name} needs a private engine", hint="leave out --engine")
        with _environment(job.env):
            return execution.execute(_plan(job), engine=engine)
    except LabError as error:  # the other jobs may still be able to run
        return report(error)


def _plan(job: PytestJob) -> Plan:
    test_files = sorted(
        str(file.relative_to(workspace.ROOT)) for file in workspace.ROOT.glob("tests/**/test_*.py")
    )
    return plan_of(job, test_files, clone=workspace.ROOT, cores=os.cpu_count() or 1)


@contextmanager
def _environment(variables: Mapping[str, str]) -> Iterator[None]:
    """Set variables, and afterwards undo all changes, so that none reaches the next job."""
    original = dict(os.environ)
    os.environ.update(variables)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(original)


def _commit() -> str:
    has_changes = bool(_git("status", "--porcelain"))
    return _git("rev-parse", "--short=8", "HEAD").strip() + ("+" if has_changes else "")


def _code_digest() -> str:
    """Return a hash of all files that git doesn't ignore. Documents count: tests run them."""
    digest = hashlib.sha256()
    names = _git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
    for name in sorted(names):
        if (file := workspace.ROOT / name).is_file():
            digest.update(f"{name}\0{os.access(file, os.X_OK)}\0".encode())
            digest.update(hashlib.sha256(file.read_bytes()).digest())
    return digest.hexdigest()


def _git(*arguments: str) -> str:
    # Under sudo, `git status` would otherwise leave an index that belongs to root.
    return run("git", "--no-optional-locks", "-C", str(workspace.ROOT), *arguments)
