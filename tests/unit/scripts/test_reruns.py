"""Which failed tests CI reruns, and how it judges the rerun."""

import pytest
from suite_runner import reruns
from suite_runner.reports import Report


def failed_tests(number):
    return [f"test_{index}" for index in range(number)]


@pytest.mark.parametrize("number", [1, reruns.MAX_FLAKY + 1, reruns.MAX_RERUNS])
def test_failures_of_single_tests_are_rerun(number):
    assert reruns.reason_not_to_rerun(1, Report(failed=failed_tests(number))) == ""


@pytest.mark.parametrize(
    ("code", "report", "reason"),
    [
        (1, Report(failed=["a"], problems=["only 1 of 2 tests ran"]), "only 1 of 2"),
        (1, Report(passed=["a"]), "exited with 1"),
        (2, Report(failed=["a"]), "exited with 2"),
        (3, Report(failed=["a"]), "exited with 3"),
        (-9, Report(failed=["a"]), "exited with -9"),
        (1, Report(failed=failed_tests(reruns.MAX_RERUNS + 1)), "more than 20"),
    ],
)
def test_any_other_failure_is_final(code, report, reason):
    assert reason in reruns.reason_not_to_rerun(code, report)


@pytest.mark.parametrize(
    ("code", "report", "failures"),
    [
        (0, Report(passed=["a", "b"]), []),
        (1, Report(passed=["a"], failed=["b"]), ["FAILED again: b"]),
        (0, Report(passed=["a"]), ["FAILED again: b"]),
        (3, Report(passed=["a", "b"]), ["FAILED: the rerun exited with 3"]),
        (0, Report(), ["FAILED again: a", "FAILED again: b"]),
    ],
)
def test_a_rerun_passes_only_if_each_test_and_the_session_pass(code, report, failures):
    assert reruns.failures_after_rerun(["a", "b"], code, report) == failures


@pytest.mark.parametrize(("number", "too_many"), [(0, False), (3, False), (4, True)])
def test_the_summary_ends_with_each_flaky_test_and_allows_three(number, too_many):
    flaky = failed_tests(number)
    lines = reruns.summary(flaky)
    assert [line.split()[-1] for line in lines if line.startswith("FLAKY")] == flaky
    assert any(line.startswith("FAILED") for line in lines) is too_many
