"""The slice of cases that CI runs, and the promises that it requires."""

import pytest
from suite_runner import ci_cases, plan
from suite_runner.records import Duration

TESTS = [f"test_{number}" for number in range(20)]
FILES = {f"tests/contract/test_{number}.py": 1.0 + number % 7 for number in range(20)}
DURATIONS = [
    Duration(file, place, len(TESTS), len(TESTS) * case_s)
    for place in ("local", "swarm")
    for file, case_s in FILES.items()
]
SEEDS = [f"{number:08x}" for number in range(200)]


def cases(seed, tests=TESTS):
    parts = ci_cases.choose_slice([*FILES], DURATIONS, seed)
    return {(part.file, part.place, test) for part in parts for test in part.of(tests)}


def test_the_seed_alone_decides_the_slice():
    assert cases("a") == cases("a") != cases("b")


@pytest.mark.parametrize("place", ["local", "swarm"])
@pytest.mark.parametrize("seed", SEEDS[:3])
def test_a_slice_uses_most_of_the_time_of_its_place_and_no_more(place, seed):
    parts = [
        part for part in ci_cases.choose_slice([*FILES], DURATIONS, seed) if part.place == place
    ]
    seconds = sum(FILES[part.file] * len(TESTS) / part.parts for part in parts)
    assert ci_cases.SLICE_S[place] / 2 < seconds <= ci_cases.SLICE_S[place]


@pytest.mark.parametrize("tests", [TESTS, TESTS[:2], [*TESTS, "test_new"]])
def test_over_many_commits_each_case_runs_even_if_the_files_have_changed(tests):
    assert len({case for seed in SEEDS for case in cases(seed, tests)}) == len(DURATIONS) * len(
        tests
    )


def test_a_case_longer_than_a_part_still_runs_unless_its_file_is_gone():
    long = Duration("tests/a.py", "local", 1, 2.0 * ci_cases.MAX_PART_S)
    assert ci_cases.choose_slice([long.file], [long], "a") == [(long.file, "local", 0, 1)]
    assert ci_cases.choose_slice([], [long], "a") == []


def test_each_promise_needs_a_passed_case_on_each_of_its_backends():
    both = [*plan.SELECTION["promises"]["both_backends"]]
    assert ci_cases.promises_not_shown({"local": both, "swarm": [*both, "adopt"]}) == []
    missing = ci_cases.promises_not_shown({"local": [*both[1:], "adopt"], "swarm": both})
    assert [line.partition(" has passed")[0] for line in missing] == [
        f'FAILED: no local case with the mark promise("{both[0]}")',
        'FAILED: no swarm case with the mark promise("adopt")',
    ]
