"""The slice of cases that CI runs, and the promises that it requires."""

import pytest
from suite_runner import ci_cases, plan
from suite_runner.records import PassedCase

CASES = [
    PassedCase(f"tests/{place}_{file}.py::test_{case}", place, 5.0 * (case == 0), 1.0 + file % 7)
    for place in ("local", "swarm")
    for file in range(40)
    for case in range(20)
]
SEEDS = [f"{number:08x}" for number in range(200)]


def test_the_seed_alone_decides_the_slice():
    assert ci_cases.choose_slice(CASES, "a") == ci_cases.choose_slice(CASES, "a")
    assert ci_cases.choose_slice(CASES, "a") != ci_cases.choose_slice(CASES, "b")


@pytest.mark.parametrize("place", ["local", "swarm"])
@pytest.mark.parametrize("seed", SEEDS[:3])
def test_a_slice_uses_most_of_the_time_of_its_place_and_no_more(place, seed):
    chosen = [case for case in ci_cases.choose_slice(CASES, seed) if case.place == place]
    seconds = sum(case.setup_seconds + case.seconds for case in chosen)
    assert ci_cases.SLICE_S[place] / 2 < seconds <= ci_cases.SLICE_S[place]


def test_over_many_commits_each_case_runs():
    assert {case for seed in SEEDS for case in ci_cases.choose_slice(CASES, seed)} == {*CASES}


def test_a_case_longer_than_a_part_still_runs():
    long = PassedCase("tests/a.py::test_long", "local", 0.0, 2.0 * ci_cases.MAX_PART_S)
    assert ci_cases.choose_slice([long], "a") == [long]


def test_each_promise_needs_a_passed_case_on_each_of_its_backends():
    both = [*plan.SELECTION["promises"]["both_backends"]]
    assert ci_cases.promises_not_shown({"local": both, "swarm": [*both, "adopt"]}) == []
    missing = ci_cases.promises_not_shown({"local": [*both[1:], "adopt"], "swarm": both})
    assert [line.partition(" has passed")[0] for line in missing] == [
        f'FAILED: no local case with the mark promise("{both[0]}")',
        'FAILED: no swarm case with the mark promise("adopt")',
    ]
