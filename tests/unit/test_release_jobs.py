"""The jobs of the release tier, their stored results, and the workflows that run them."""

import re
import tomllib
from fnmatch import filter as matching
from pathlib import Path

import pytest
import yaml
from suite_runner import plan, release_results
from suite_runner.release_jobs import JOBS, PARTITION, PytestJob, files_of, plan_of
from suite_runner.release_results import Result, has_passed

ROOT = Path(__file__).resolve().parents[2]
TEST_FILES = sorted(str(file.relative_to(ROOT)) for file in ROOT.glob("tests/**/test_*.py"))
PYTEST_JOBS = [job for job in JOBS.values() if isinstance(job, PytestJob)]


def workflow(name):
    return yaml.safe_load((ROOT / ".github/workflows" / name).read_text())


def test_each_file_with_tests_on_a_swarm_is_in_exactly_one_job_with_engines():
    files = [file for job in PARTITION if job.engines for file in files_of(job, TEST_FILES)]
    assert sorted(files) == [file for file in TEST_FILES if file.startswith(plan.ON_AN_ENGINE)]


def test_each_file_with_other_tests_is_in_exactly_one_job_without_engines():
    files = [file for job in PARTITION if not job.engines for file in files_of(job, TEST_FILES)]
    suites = tuple(f"tests/{suite}/" for suite in plan.SUITES if suite != "swarm")
    assert sorted(files) == [file for file in TEST_FILES if file.startswith(suites)]


@pytest.mark.parametrize("job", PYTEST_JOBS, ids=lambda job: job.name)
def test_each_pattern_of_a_job_matches_a_file_that_the_job_runs(job):
    files = files_of(job, TEST_FILES)
    assert [pattern for pattern in job.patterns if not matching(files, f"tests/{pattern}")] == []


@pytest.mark.parametrize("job", PYTEST_JOBS, ids=lambda job: job.name)
def test_a_job_fails_without_its_tools_and_engines_instead_of_skipping_tests(job):
    job_plan = plan_of(job, TEST_FILES, clone=ROOT, cores=2)
    assert (job_plan.may_skip, job_plan.engines) == (False, job.engines)


def test_no_job_has_the_name_of_a_suite():
    assert not {*JOBS} & {*plan.SUITES}


def test_the_readme_of_the_tests_lists_the_jobs():
    section = (ROOT / "tests/README.md").read_text().partition("## The release tier")[2]
    rows = re.findall(r"^\| `([a-z-]+)` \|", section.partition("\n## ")[0], re.MULTILINE)
    assert rows == [*JOBS]


@pytest.mark.parametrize(
    ("result", "expected"),
    [
        (Result("abc", "current", 1.0, passed=True), True),
        (Result("abc", "current", 1.0, passed=False), False),
        (Result("abc", "earlier", 1.0, passed=True), False),
        (None, False),
    ],
)
def test_only_a_pass_with_the_current_code_counts(result, expected):
    assert has_passed(result, "current") is expected


def test_a_saved_result_is_loaded_again(tmp_path):
    result = Result("abc", "current", 12.5, passed=True)
    release_results.save(tmp_path / "new", "compiled", result)
    assert release_results.load(tmp_path / "new", "compiled") == result
    assert release_results.load(tmp_path / "new", "coverage") is None


@pytest.mark.parametrize("text", ["", "[]", '{"format": 1}', '{"format": 2, "result": {}}'])
def test_a_damaged_or_newer_result_counts_as_not_run(tmp_path, text):
    (tmp_path / "compiled.json").write_text(text)
    assert release_results.load(tmp_path, "compiled") is None


def test_the_table_shows_commit_minutes_and_result_of_each_job():
    results = {
        "fast": Result("1a2b3c4d", "current", 3.04, passed=True),
        "slow": Result("1a2b3c4d", "current", 46.0, passed=False),
        "outdated": Result("5e6f7a8b+", "earlier", 20.0, passed=True),
        "new": None,
    }
    assert release_results.table(results, "current") == [
        "job       commit     minutes  result",
        "fast      1a2b3c4d       3.0  passed",
        "slow      1a2b3c4d      46.0  FAILED, over 45 minutes",
        "outdated  5e6f7a8b+     20.0  passed, but the code has changed",
        "new                           not run",
    ]


def test_each_step_of_a_release_waits_for_the_nightly_jobs():
    jobs = workflow("release.yml")["jobs"]
    assert jobs["test"] == {"uses": "./.github/workflows/nightly.yml"}
    assert {name: job.get("needs") for name, job in jobs.items()} == {
        "test": None,
        "image": "test",
        "package": "image",
        "publish": "package",
    }


def test_pull_requests_are_tested_on_each_python_that_the_package_names():
    classifiers = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["classifiers"]
    versions = re.findall(r"Python :: (3\.\d+)", "\n".join(classifiers))
    assert workflow("pull-request.yml")["jobs"]["quick"]["strategy"]["matrix"]["python"] == versions
