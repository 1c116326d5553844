"""The jobs of the release tier, their stored results, and the workflows that run them."""

import re
import tomllib
from pathlib import Path

import pytest
import workspace
import yaml
from suite_runner import plan
from suite_runner.release_jobs import JOBS, PARTITION

ROOT = Path(__file__).resolve().parents[3]
TEST_FILES = sorted(str(file.relative_to(ROOT)) for file in ROOT.glob("tests/**/test_*.py"))


def workflow(name):
    return yaml.safe_load((ROOT / ".github/workflows" / name).read_text())


def files_of(run):
    ignored = [option.removeprefix("--ignore=") for option in run.filters]
    below = [file for file in TEST_FILES if plan.is_below(file, run.targets)]
    return [file for file in below if not plan.is_below(file, ignored)]


def voided_by(file, opened=(), imported=()):
    return {name for name, job in JOBS.items() if job.is_affected_by(file, opened, imported)}


@pytest.mark.parametrize("place", plan.PLACES, ids=lambda place: place.name)
def test_each_file_is_in_exactly_one_job_for_each_of_its_places(place):
    runs = [run for job in PARTITION for run in job.plan(cores=2).runs if run.place == place]
    files = sorted(file for run in runs for file in files_of(run))
    assert files == [file for file in TEST_FILES if plan.is_below(file, place.suites)]


def test_each_file_has_a_place():
    suites = [suite for place in plan.PLACES for suite in place.suites]
    assert [file for file in TEST_FILES if not plan.is_below(file, suites)] == []


def test_a_job_fails_without_its_tools_and_engines_instead_of_skipping_tests():
    assert not any(job.plan(cores=2).may_skip for job in JOBS.values())


@pytest.mark.parametrize(
    ("file", "jobs"),
    [
        ("docs/guides/jobs.md", {"check", "manual"}),
        ("README.md", {"check", "manual"}),
        ("internals/design.md", {"check", "manual"}),
        ("tests/faults/README.md", {"check", "manual"}),
        ("tests/docs/test_pages.py", {"check", "manual"}),
        ("tests/unit/cli/test_main.py", {"check", "in-process"}),
        ("tests/integration/router/test_server.py", {"check", "local"}),
        ("funker/router/server.py", {*JOBS}),
        ("tests/faults/ledger.py", {*JOBS}),
        ("tests/journeys/websites/test_site/index.html", {*JOBS}),
        ("examples/add/README.md", {*JOBS}),
        ("a-new-file", {*JOBS}),
    ],
)
def test_a_file_voids_only_the_jobs_that_it_can_affect(file, jobs):
    assert voided_by(file) == jobs


def test_a_page_that_a_job_has_opened_and_a_test_file_that_others_import_void_it():
    page, test_file = "docs/guides/production.md", "tests/swarm/test_nodes.py"
    assert "local" in voided_by(page, opened=[page]) & voided_by(test_file, imported=[test_file])


def test_the_readme_of_the_tests_lists_the_jobs():
    section = (ROOT / "tests/README.md").read_text().partition("## The release tier")[2]
    rows = re.findall(r"^\| `([a-z-]+)` \|", section.partition("\n## ")[0], re.MULTILINE)
    assert rows == [*JOBS]


def test_the_lowest_versions_are_the_lower_bounds_and_the_tools_keep_their_pins():
    pyproject = """
        [project]
        dependencies = ["rich>=13.9,<16"]
        [project.optional-dependencies]
        postgresql = ["psycopg[binary]>=3.2.1"]
        dev = ["funker-swarm[postgresql]", "pytest>=8"]
    """
    constraints = "pygments==2.19\npytest==9.2.0\nrich==15.0.0\n"
    pins = workspace.lowest_versions(pyproject, constraints)
    assert pins == ["rich==13.9", "psycopg[binary]==3.2.1", "pytest==9.2.0"]


def test_each_dependency_has_a_lower_bound_to_test():
    pins = workspace.lowest_versions((ROOT / "pyproject.toml").read_text(), "")
    assert [pin for pin in pins if not re.fullmatch(r"[\w.\[\]-]+==[\d.]+", pin)] == []


def test_each_step_of_a_release_waits_for_the_nightly_jobs():
    jobs = workflow("release.yml")["jobs"]
    assert jobs["test"] == {"uses": "./.github/workflows/nightly.yml"}
    assert {name: job.get("needs") for name, job in jobs.items()} == {
        "test": None,
        "image": "test",
        "package": "image",
        "publish": "package",
        "manual": "publish",
    }


def test_the_package_the_controller_s_image_and_the_scripts_name_the_same_python():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["requires-python"] == f">={workspace.PYTHON}"
    assert re.findall(r"Python :: (3\.\d+)", "\n".join(project["classifiers"])) == [
        workspace.PYTHON
    ]
    assert f"ARG BASE=python:{workspace.PYTHON}-slim\n" in (ROOT / "Dockerfile").read_text()
