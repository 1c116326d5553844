"""`scripts/test --rerun`, in a small project that has a copy of the scripts."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PYPROJECT = """
[tool.hatch]
[tool.pytest.ini_options]
pythonpath = ["scripts"]
addopts = "-p xdist.plugin"
"""
PRELUDE = """
import os, pathlib, pytest

def is_first_attempt(name="flaky"):
    marker = pathlib.Path(f"{name}.attempted")
    is_first = not marker.exists()
    marker.touch()
    return is_first

def test_good():
    with open("good.runs", "a") as runs:
        runs.write("run\\n")

@pytest.mark.parametrize("text", ["a b::[c]"])
def test_flaky(text):
    assert not is_first_attempt()
    assert "PYTEST_XDIST_WORKER" not in os.environ
"""
FLAKY = "tests/unit/test_sample.py::test_flaky[a b::[c]]"
FLAKY_LINE = f"FLAKY (failed, then passed alone): {FLAKY}"
#: A suite runs in parallel, and a path in one process.
TARGETS = ["unit", "tests/unit"]


@pytest.fixture
def project(tmp_path):
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    (tmp_path / "tests/unit").mkdir(parents=True)
    (tmp_path / "pyproject.toml").write_text(PYPROJECT)
    (tmp_path / "constraints.txt").touch()
    # This virtualenv counts as up to date, and runs the Python of the current one.
    python = tmp_path / ".venv/bin/python"
    python.parent.mkdir(parents=True)
    python.write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
    python.chmod(0o755)
    stamp = "import workspace; workspace.STAMP.write_text(workspace._fingerprint())"
    subprocess.run([sys.executable, "-c", stamp], cwd=tmp_path / "scripts", check=True)
    return tmp_path


def run(project, *words, tests=""):
    (project / "tests/unit/test_sample.py").write_text(PRELUDE + tests)
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    env["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"  # saves a second in each process
    command = [sys.executable, "scripts/test", *words]
    done = subprocess.run(command, cwd=project, env=env, capture_output=True, text=True)
    print(done.stdout, done.stderr)
    return done.returncode, (done.stdout + done.stderr).splitlines()


def test_without_the_option_nothing_is_rerun(project):
    code, lines = run(project, "tests/unit")
    assert code == 1
    assert "1 failed, 1 passed" in lines[-1]


@pytest.mark.parametrize("target", TARGETS)
def test_a_flaky_test_is_rerun_alone_and_named_in_the_last_line(project, target):
    code, lines = run(project, target, "--rerun", "flaky")
    assert (code, lines[-1]) == (0, FLAKY_LINE)
    assert any("1 failed, 1 passed in" in line for line in lines)
    assert "1 passed in" in lines[-3]
    assert (project / "good.runs").read_text() == "run\n"
    assert (project / "flaky").read_text() == f"{FLAKY}\n"


@pytest.mark.parametrize("second_attempt", ["assert False", "pytest.skip()"])
def test_a_test_that_does_not_pass_in_the_rerun_fails_the_run(project, second_attempt):
    tests = f"def test_bad():\n    assert not is_first_attempt('bad')\n    {second_attempt}\n"
    code, lines = run(project, "tests/unit", "--rerun", "flaky", tests=tests)
    assert code == 1
    assert lines[-2:] == ["FAILED again: tests/unit/test_sample.py::test_bad", FLAKY_LINE]


@pytest.mark.parametrize(("earlier", "expected_code"), [("ab", 0), ("abc", 1)])
def test_flaky_tests_of_earlier_commands_count_and_are_named(project, earlier, expected_code):
    (project / "flaky").write_text("".join(f"{name}\n" for name in earlier))
    code, lines = run(project, "tests/unit", "--rerun", "flaky")
    assert code == expected_code
    named = [line.partition(": ")[2] for line in lines[-len(earlier) - 1 :]]
    assert named == [*earlier, FLAKY]


CRASH = """
def test_crash():
    if is_first_attempt("crash"):
        os._exit(1)

def test_never_runs(): pass
"""
SHARED_TEARDOWN = """
@pytest.fixture(scope="module")
def shared():
    leaks = []
    yield leaks
    assert not leaks

def test_leaks(shared): shared.append(1)
def test_last(shared): pass
"""
EARLY_EXIT = "def test_exit(): pytest.exit('stop', returncode=1)\n"


@pytest.mark.parametrize(
    ("target", "tests", "reason"),
    [
        *((target, CRASH, "crashed or hung") for target in TARGETS),
        *((target, SHARED_TEARDOWN, "teardown of shared fixtures") for target in TARGETS),
        ("tests/unit", EARLY_EXIT, "only 2 of 3 tests ran"),
    ],
)
def test_a_failure_that_is_not_one_tests_is_final(project, target, tests, reason):
    code, lines = run(project, target, "--rerun", "flaky", tests=tests)
    assert code != 0
    assert lines[-1].startswith("not rerun: ")
    assert reason in lines[-1]


@pytest.mark.parametrize("target", TARGETS)
def test_a_collection_error_is_final(project, target):
    (project / "tests/unit/test_broken.py").write_text("import no_such_module\n")
    code, lines = run(project, target, "--rerun", "flaky")
    assert code != 0
    assert "tests/unit/test_broken.py can't be collected" in lines[-1]


def test_again_lists_the_tests_that_failed(project):
    code, lines = run(project, "again", "tests/unit", "1")
    assert (code, lines[-1]) == (1, f"failed in 1 of 1 runs: {FLAKY}")


@pytest.mark.parametrize("command", ["again", "release"])
def test_commands_that_look_for_flaky_tests_refuse_the_option(project, command):
    code, lines = run(project, command, "--rerun", "flaky")
    assert code != 0
    assert any("never reruns" in line for line in lines)
