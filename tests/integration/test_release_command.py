"""`scripts/test release`, in a small repository whose two jobs are shell scripts."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
TWO_JOBS = "JOBS = {name: SoakJob(name, (name,)) for name in ('first', 'second')}\n"
#: Records the job's name, and fails if `build/` has a file that says so.
JOB_SCRIPT = '#!/bin/sh\necho "$1" >> build/ran\n! test -e "build/$1-fails"\n'


@pytest.fixture
def repository(tmp_path):
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    shutil.copy(ROOT / ".gitignore", tmp_path)
    with (tmp_path / "scripts/suite_runner/release_jobs.py").open("a") as jobs:
        jobs.write(TWO_JOBS)
    (tmp_path / "scripts/day").write_text(JOB_SCRIPT)
    (tmp_path / "build").mkdir()
    git = ["git", "-C", tmp_path, "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for words in (["init", "-q"], ["add", "."], ["commit", "-qm", "Start"]):
        subprocess.run([*git, *words], check=True)
    return tmp_path


def release(repository, *words):
    """Return the exit code, the jobs that ran, and the result column of the table."""
    (repository / "build/ran").write_text("")
    command = [sys.executable, "scripts/test", "release", *words]
    done = subprocess.run(command, cwd=repository, capture_output=True, text=True, check=False)
    results = [row.rpartition("  ")[2] for row in done.stdout.splitlines()[-2:]]
    return done.returncode, (repository / "build/ran").read_text().split(), results


def test_a_failed_job_does_not_stop_the_others_and_alone_runs_again(repository):
    (repository / "build/first-fails").touch()
    assert release(repository) == (1, ["first", "second"], ["FAILED", "passed"])
    (repository / "build/first-fails").unlink()
    assert release(repository) == (0, ["first"], ["passed", "passed"])
    assert release(repository) == (0, [], ["passed", "passed"])


def test_a_named_job_runs_even_if_it_has_passed(repository):
    assert release(repository, "second") == (0, ["second"], ["not run", "passed"])
    assert release(repository, "second") == (0, ["second"], ["not run", "passed"])
    assert release(repository, "--status") == (1, [], ["not run", "passed"])


@pytest.mark.parametrize("file", ["scripts/demo", "untracked.py"])
def test_an_uncommitted_change_makes_all_jobs_run_again(repository, file):
    release(repository)
    assert release(repository, "--status") == (0, [], ["passed", "passed"])
    (repository / file).write_text("changed")
    assert release(repository, "--status") == (1, [], ["passed, but the code has changed"] * 2)
    assert release(repository) == (0, ["first", "second"], ["passed", "passed"])
