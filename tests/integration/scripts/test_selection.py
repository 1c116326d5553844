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


def test_a_case_joins_the_slice_once_it_has_passed_on_main(project):
    project.write(ROUTER_TESTS, TESTS)
    assert "needs a commit of main" in project.run(ROUTER_TESTS, "--record")[1][0]
    project.git("switch", "-qc", "feature")
    project.commit()
    assert "needs a commit of main" in project.run(ROUTER_TESTS, "--record")[1][0]
    assert listed(project, "ci") == [f"{ROUTER_TESTS}::test_promise"]

    project.git("branch", "--force", "main")
    assert project.run(ROUTER_TESTS, "--record")[0] == 0
    project.write(ROUTER_TESTS, TESTS + "def test_new(): pass\n")
    assert listed(project, "ci") == [f"{ROUTER_TESTS}::test_old", f"{ROUTER_TESTS}::test_promise"]
    assert project.run("ci", "abc", "--list")[1][0].startswith("seed abc: ")
