"""What `scripts/test --record` writes into the table of durations."""

from dataclasses import replace

import pytest
from private_engine.errors import LabError
from suite_runner import plan, records
from suite_runner.plan import Run
from suite_runner.reports import Report

A, B = "tests/contract/test_a.py", "tests/contract/test_b.py"
BOTH_FILES = Run(plan.LOCAL, ("tests/contract",))


def report(*passed, **fields):
    return Report([*passed], seconds={test: [1.0, 2.0] for test in passed}, **fields)


def recorded(clone):
    return {row.file: row.cases for row in records.durations(clone)}


@pytest.fixture
def clone(tmp_path):
    for file in (A, B, records.DURATIONS):
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).touch()
    records.record(tmp_path, BOTH_FILES, report(f"{B}::one", f"{A}::two", f"{A}::one"))
    return tmp_path


def test_each_file_has_its_duration(clone):
    assert (clone / records.DURATIONS).read_text().splitlines() == [
        "file\tplace\tcases\tseconds",
        f"{A}\tlocal\t2\t6.0",
        f"{B}\tlocal\t1\t3.0",
    ]


@pytest.mark.parametrize(
    "run",
    [Run(plan.SWARM, (A, B)), replace(BOTH_FILES, filters=(f"--ignore={A}", f"--ignore={B}"))],
)
def test_rows_of_other_places_and_of_ignored_files_stay(clone, run):
    records.record(clone, run, report())
    assert recorded(clone) == {A: 2, B: 1}


@pytest.mark.parametrize(
    ("run", "partial"),
    [
        (replace(BOTH_FILES, filters=("-k", "new")), report(f"{A}::new")),
        (plan.single_process([A], ["-k", "new"]).runs[0], report(f"{A}::new")),
        (BOTH_FILES, report(f"{A}::new", problems=["only 1 of 3 tests ran"])),
    ],
)
def test_a_run_that_left_out_tests_changes_nothing(clone, run, partial):
    records.record(clone, run, partial)
    assert recorded(clone) == {A: 2, B: 1}


def test_the_rows_of_a_deleted_file_go(clone):
    (clone / A).unlink()
    records.record(clone, Run(plan.LOCAL, (B,)), report(f"{B}::one"))
    assert recorded(clone) == {B: 1}


@pytest.mark.parametrize("line", ["<<<<<<< HEAD", f"{A}\tlocal\tabc\t1.0", ""])
def test_a_damaged_row_is_refused_with_its_line(clone, line):
    with (clone / records.DURATIONS).open("a") as table:
        table.write(f"{line}\n")
    with pytest.raises(LabError, match=r"line 4 of .*durations\.tsv"):
        records.durations(clone)
