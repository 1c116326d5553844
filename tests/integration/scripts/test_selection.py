"""`scripts/test changed`, `ci` and `--record`, in a small repository."""

ROUTER_TESTS = "tests/conformance/test_router.py"
TESTS = """
import pytest

def test_old(): pass

@pytest.mark.promise("call")
def test_promise(): pass
"""


def listed(project, *words):
    code, lines = project.run(*words, "--list")
    assert code == 0
    return [line for line in lines if "::" in line]


def test_changed_selects_the_tests_of_committed_and_uncommitted_changes(project):
    for package in ("router", "gateway", "jobs"):
        project.write(f"tests/unit/{package}/test_{package}.py", "def test_it(): pass\n")
    project.commit()
    project.git("switch", "-qc", "feature")
    project.write("funker/router/server.py", "")
    project.commit()
    project.write("funker/jobs/new.py", "")
    assert listed(project, "changed", "main") == [
        "tests/unit/jobs/test_jobs.py::test_it",
        "tests/unit/router/test_router.py::test_it",
    ]


def test_changed_does_not_pass_without_having_run_a_test(project):
    assert project.run("changed", "main")[0] == 1
    assert project.run("again", "tests/records", "0")[0] == 1


def test_changed_says_last_that_a_shared_file_may_affect_other_tests(project):
    project.write("tests/conformance/test_it.py", TESTS)
    project.commit()
    project.write("tests/waiting.py", "")
    code, lines = project.run("changed", "main")
    assert any("2 passed" in line for line in lines)
    assert (code, lines[-1].startswith("tests/waiting.py may affect any test")) == (0, True)


def test_a_slice_has_one_case_of_a_new_file_and_the_new_cases_of_a_recorded_one(project):
    project.write(ROUTER_TESTS, "def test_one(): pass\ndef test_two(): pass\n")
    assert len(listed(project, "ci")) == 1
    assert project.run(ROUTER_TESTS, "--record")[0] == 0
    project.write(ROUTER_TESTS, TESTS + "def test_new(): pass\n")
    assert listed(project, "ci") == [
        f"{ROUTER_TESTS}::test_{name}" for name in ("old", "promise", "new")
    ]
    assert project.run("ci", "abc", "--list")[1][0].startswith("seed abc: ")


def test_only_the_promise_runs_of_a_file_whose_cases_are_longer_than_a_slice(project):
    project.write(ROUTER_TESTS, TESTS)
    project.write("tests/records/durations.tsv", f"header\n{ROUTER_TESTS}\tlocal\t2\t9000\n")
    assert listed(project, "ci") == [f"{ROUTER_TESTS}::test_promise"]
