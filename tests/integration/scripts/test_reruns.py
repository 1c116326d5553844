"""`scripts/test --rerun`, in a small project that has a copy of the scripts."""

import pytest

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
#: A suite runs in parallel, and a file in one process.
ONE_FILE = "tests/unit/test_sample.py"
TARGETS = ["unit", ONE_FILE]


def run(project, *words, tests=""):
    project.write("tests/unit/test_sample.py", PRELUDE + tests)
    return project.run(*words)


def test_without_the_option_nothing_is_rerun(project):
    code, lines = run(project, ONE_FILE)
    assert code == 1
    assert "1 failed, 1 passed" in lines[-1]


@pytest.mark.parametrize("target", TARGETS)
def test_a_flaky_test_is_rerun_alone_and_named_in_the_last_line(project, target):
    code, lines = run(project, target, "--rerun", "flaky")
    assert (code, lines[-1]) == (0, FLAKY_LINE)
    assert any("1 failed, 1 passed in" in line for line in lines)
    assert "1 passed in" in lines[-3]
    assert (project.root / "good.runs").read_text() == "run\n"
    assert (project.root / "flaky").read_text() == f"{FLAKY}\n"


@pytest.mark.parametrize("second_attempt", ["assert False", "pytest.skip()"])
def test_a_test_that_does_not_pass_in_the_rerun_fails_the_run(project, second_attempt):
    tests = f"def test_bad():\n    assert not is_first_attempt('bad')\n    {second_attempt}\n"
    code, lines = run(project, ONE_FILE, "--rerun", "flaky", tests=tests)
    assert code == 1
    assert lines[-2:] == ["FAILED again: tests/unit/test_sample.py::test_bad", FLAKY_LINE]


@pytest.mark.parametrize(("earlier", "expected_code"), [("ab", 0), ("abc", 1)])
def test_flaky_tests_of_earlier_commands_count_and_are_named(project, earlier, expected_code):
    (project.root / "flaky").write_text("".join(f"{name}\n" for name in earlier))
    code, lines = run(project, ONE_FILE, "--rerun", "flaky")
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
        (ONE_FILE, EARLY_EXIT, "only 2 of 3 tests ran"),
    ],
)
def test_a_failure_that_is_not_one_tests_is_final(project, target, tests, reason):
    code, lines = run(project, target, "--rerun", "flaky", tests=tests)
    assert code != 0
    assert lines[-2].startswith("not rerun: ")
    assert reason in lines[-2]


@pytest.mark.parametrize("target", TARGETS)
def test_a_collection_error_is_final(project, target):
    code, lines = run(project, target, "--rerun", "flaky", tests="import no_such_module\n")
    assert code != 0
    assert f"{ONE_FILE} can't be collected" in lines[-2]


def test_again_lists_the_tests_that_failed(project):
    code, lines = run(project, "again", ONE_FILE, "1")
    assert (code, lines[-1]) == (1, f"failed in 1 of 1 runs: {FLAKY}")


@pytest.mark.parametrize("command", ["again", "release"])
def test_commands_with_their_own_rule_for_reruns_refuse_the_option(project, command):
    code, lines = run(project, command, "--rerun", "flaky")
    assert code != 0
    assert any("--rerun doesn't apply here" in line for line in lines)
