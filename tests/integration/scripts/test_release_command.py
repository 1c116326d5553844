"""`scripts/test release`, in a small repository with three jobs."""

import pytest

JOBS = """
JOBS = {name: Job(name, script=f"sh job.sh {name}") for name in ("first", "second")}
JOBS["units"] = Job("units", ("tests/unit",))
"""
#: Records the job's name, and fails if `build/` has a file that says so.
JOB_SCRIPT = 'echo "$1" >> build/ran\n! test -e "build/$1-fails"\n'
UNIT_TESTS = """
from pathlib import Path

def test_reads_a_page():
    assert Path("docs/read.md").read_text()

def test_flaky():
    is_first_attempt = not Path("build/attempted").exists()
    Path("build/attempted").touch()
    assert not is_first_attempt
"""
OUTDATED = "passed, but its files have changed"


@pytest.fixture
def repository(project):
    with (project.root / "scripts/suite_runner/release_jobs.py").open("a") as jobs:
        jobs.write(JOBS)
    project.write("job.sh", JOB_SCRIPT)
    project.write("tests/unit/test_sample.py", UNIT_TESTS)
    project.write("docs/read.md", "A test reads this page.")
    project.write("build/attempted", "")
    project.commit()
    return project


def release(repository, *words):
    """Return the exit code, the scripts that ran, and the result column of the table."""
    repository.write("build/ran", "")
    code, lines = repository.run("release", *words)
    header = max(index for index, line in enumerate(lines) if line.endswith("minutes  result"))
    results = [row.rpartition("  ")[2] for row in lines[header + 1 :]]
    return code, (repository.root / "build/ran").read_text().split(), results


def test_a_failed_job_does_not_stop_the_others_and_alone_runs_again(repository):
    repository.write("build/first-fails", "")
    assert release(repository) == (1, ["first", "second"], ["FAILED", "passed", "passed"])
    (repository.root / "build/first-fails").unlink()
    table = ["passed, in run 2 with these files", "passed", "passed"]
    assert release(repository) == (0, ["first"], table)
    assert release(repository) == (0, [], table)
    assert release(repository, "--status") == (0, [], table)


def test_a_named_job_runs_even_if_it_has_passed(repository):
    assert release(repository, "second") == (0, ["second"], ["not run", "passed", "not run"])
    assert release(repository, "second")[:2] == (0, ["second"])
    assert release(repository, "--status")[:2] == (1, [])


@pytest.mark.parametrize(
    "tests",
    [
        "def test_only(): pytest.skip()",
        "def test_one(): pass\ndef test_two(): (pytest.fail if os.getenv('CI') else pytest.skip)()",
    ],
    ids=["all are skipped", "an engine is missing"],
)
def test_a_job_does_not_pass_by_skipping(repository, monkeypatch, tests):
    monkeypatch.delenv("CI", raising=False)
    repository.write("tests/unit/test_sample.py", f"import os, pytest\n{tests}")
    assert release(repository, "units") == (1, [], ["not run", "not run", "FAILED"])


def test_a_change_voids_only_the_jobs_that_it_can_affect(repository):
    release(repository)
    for file, results in {
        "docs/other.md": ["passed"] * 3,
        "docs/read.md": ["passed", "passed", OUTDATED],
        "untracked.py": [OUTDATED] * 3,
    }.items():
        repository.write(file, "changed")
        assert release(repository, "--status") == (int(OUTDATED in results), [], results)


def test_a_test_gets_one_rerun_which_the_table_names(repository):
    (repository.root / "build/attempted").unlink()
    release(repository, "units")
    results = release(repository, "--status")[2]
    assert results[2:] == ["passed", "rerun: tests/unit/test_sample.py::test_flaky"]


@pytest.mark.parametrize("text", ["", "[]", '{"format": 2}', '{"format": 3, "result": {}}'])
def test_a_damaged_or_newer_result_counts_as_not_run(repository, text):
    repository.write("build/release/first.json", text)
    assert release(repository, "--status") == (1, [], ["not run"] * 3)
