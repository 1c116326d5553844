"""The project's scripts, run as commands."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from suite_runner import leftovers
from suite_runner.release_jobs import JOBS

from tests.command_line import Funker
from tests.conda_forge import conda_program
from tests.waiting import until

ROOT = Path(__file__).resolve().parents[3]
RERUN = ' --rerun "$flaky"'
WORKFLOWS = sorted(ROOT.glob(".github/workflows/*.yml"))
EACH_JOB = 'release "$JOB"'
#: The arguments of each `scripts/test` in CI and in the workflows.
COMMANDS = sorted(
    {
        re.split("--list|--rerun", arguments)[0].strip()
        for file in (ROOT / ".ci/run", *WORKFLOWS)
        for arguments in re.findall(r"^[^#\n]*scripts/test\b(.*)", file.read_text(), re.MULTILINE)
    }
)


@pytest.fixture(autouse=True)
def _without_the_options_of_this_run(monkeypatch):
    monkeypatch.delenv("PYTEST_ADDOPTS", raising=False)


def script(*words: str, cwd: Path = ROOT) -> subprocess.CompletedProcess[str]:
    command = [ROOT / "scripts/test", *words]
    return subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)


def test_behind_an_option_the_name_of_a_suite_is_that_options_value():
    done = script("tests/unit/router/core/state/test_queue.py", "-m", "swarm")
    assert "0 selected" in done.stdout, done.stdout + done.stderr
    assert done.returncode == 5  # pytest's exit code if no test is selected


def test_a_path_may_follow_an_option_and_be_relative_to_the_current_directory():
    done = script("-k", "suite", "test_tiers.py", "--list", cwd=ROOT / "tests/unit/scripts")
    files = {line.partition("::")[0] for line in done.stdout.splitlines() if "::" in line}
    assert files == {"tests/unit/scripts/test_tiers.py"}, done.stdout + done.stderr


def test_a_mistyped_suite_is_refused_with_the_names_of_all_suites():
    done = script("unti")
    assert done.returncode != 0
    assert "unti is neither a suite" in done.stderr
    assert "simulation, swarm, unit" in done.stderr


def test_ci_and_the_workflows_run_all_tiers():
    assert {"", "ci", EACH_JOB} <= {*COMMANDS}


def test_the_nightly_matrix_gets_the_names_of_all_release_jobs():
    assert script("release", "--list").stdout.split() == [*JOBS]


def test_a_mistyped_release_job_is_refused_with_the_names_of_all_jobs():
    done = script("release", "manual", "soak")
    assert done.returncode != 0
    assert "soak isn't a release job" in done.stderr
    assert "soak-local, soak-swarm" in done.stderr


def test_the_workflows_pass_actionlint(tmp_path):
    actionlint = conda_program("actionlint", "actionlint", tmp_path)
    done = subprocess.run([actionlint, *WORKFLOWS], cwd=ROOT, capture_output=True, check=False)
    assert done.returncode == 0, done.stdout.decode()


def test_mypyc_accepts_the_modules_that_a_release_compiles():
    command = [sys.executable, ROOT / "scripts/compile", "--check"]
    checked = subprocess.run(command, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr


def test_each_test_command_of_ci_reruns_failed_tests_with_the_same_list():
    commands = re.findall(r"^[^#\n]*scripts/test\b.*", (ROOT / ".ci/run").read_text(), re.MULTILINE)
    assert commands
    assert all(command.endswith(RERUN) for command in commands)


@pytest.mark.parametrize("arguments", sorted({*COMMANDS} - {"", "ci", "release", EACH_JOB}))
def test_each_other_test_command_of_the_workflows_selects_tests(arguments):
    done = script(*shlex.split(arguments), "--list")
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr
    assert re.search(r"^tests/\S+::test_", done.stdout, re.MULTILINE)


def test_a_list_without_any_test_is_a_failure():
    assert script("tests/unit/scripts/test_tiers.py", "-m", "swarm", "--list").returncode == 5


def test_a_run_stops_the_controllers_that_it_has_left_and_no_other():
    def started(state: str, variables: dict[str, str]) -> Funker:
        local = {"FUNKER_STATE_DIR": state, "FUNKER_BACKEND": "local", "FUNKER_HTTP": "off"}
        funker = Funker({**os.environ, **local, **variables}, new_interpreter=True)
        funker.ok("up")
        return funker

    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        other = started(f"{directory}/other", {})
        try:
            with leftovers.stopped_afterwards() as variables:
                started(f"{directory}/left", variables)
            until(lambda: not Path(directory, "left/sockets/agent").exists(), "the agent's exit")
            assert Path(directory, "other/sockets/agent").exists()
        finally:
            other.ok("down", "-y")
