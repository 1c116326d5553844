"""What `scripts/test --record` writes into the tables of durations and of passed cases."""

from dataclasses import replace

import pytest
from private_engine.errors import LabError
from suite_runner import plan, records
from suite_runner.plan import Run
from suite_runner.reports import Report

A, B = "tests/contract/test_a.py", "tests/contract/test_b.py"
BOTH_FILES = Run(plan.LOCAL, ("tests/contract",))


def report(*passed, failed=(), skipped=(), **fields):
    seconds = {test: [1.0, 2.0] for test in (*passed, *failed, *skipped)}
    return Report([*passed], [*failed], seconds=seconds, **fields)


def recorded(clone):
    return [case.test for case in records.passed_cases(clone)]


@pytest.fixture
def clone(tmp_path):
    for file in (A, B, records.DURATIONS, records.PASSED):
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).touch()
    records.record(tmp_path, BOTH_FILES, report(f"{B}::one", f"{A}::two", f"{A}::one"))
    return tmp_path


def test_each_file_has_its_duration_and_its_cases_in_their_order(clone):
    assert (clone / records.DURATIONS).read_text().splitlines() == [
        "file\tplace\tcases\tseconds",
        f"{A}\tlocal\t2\t6.0",
        f"{B}\tlocal\t1\t3.0",
    ]
    assert recorded(clone) == [f"{A}::two", f"{A}::one", f"{B}::one"]


def test_a_case_joins_only_by_passing_and_does_not_leave_by_failing(clone):
    now = report(f"{A}::new", failed=[f"{A}::one", f"{A}::broken"], skipped=[f"{A}::skipped"])
    records.record(clone, Run(plan.LOCAL, (A,)), now)
    assert recorded(clone) == [f"{A}::one", f"{A}::new", f"{B}::one"]


@pytest.mark.parametrize(
    "run",
    [Run(plan.SWARM, (A, B)), replace(BOTH_FILES, filters=(f"--ignore={A}", f"--ignore={B}"))],
)
def test_rows_of_other_places_and_of_ignored_files_stay(clone, run):
    records.record(clone, run, report())
    assert len(recorded(clone)) == 3


@pytest.mark.parametrize(
    ("run", "partial"),
    [
        (replace(BOTH_FILES, filters=("-k", "new")), report(f"{A}::new")),
        (plan.single_process([A], ["-k", "new"]).runs[0], report(f"{A}::new")),
        (BOTH_FILES, report(f"{A}::new", problems=["only 1 of 3 tests ran"])),
    ],
)
def test_a_run_that_left_out_tests_changes_nothing(clone, run, partial):
    before = [(clone / table).read_text() for table in (records.DURATIONS, records.PASSED)]
    records.record(clone, run, partial)
    assert [(clone / table).read_text() for table in (records.DURATIONS, records.PASSED)] == before


def test_the_rows_of_a_deleted_file_go(clone):
    (clone / A).unlink()
    records.record(clone, Run(plan.LOCAL, (B,)), report(f"{B}::one"))
    assert recorded(clone) == [f"{B}::one"]


@pytest.mark.parametrize("line", ["<<<<<<< HEAD", f"{A}::one\tlocal\tabc\t1.0", ""])
def test_a_damaged_row_is_refused_with_its_line(clone, line):
    with (clone / records.PASSED).open("a") as table:
        table.write(f"{line}\n")
    with pytest.raises(LabError, match=r"line 5 of .*passed\.tsv"):
        records.passed_cases(clone)
