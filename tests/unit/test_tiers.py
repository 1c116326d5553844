"""What each tier of `scripts/test` runs and installs."""

import pytest
from suite_runner import plan

from tests import ports

SMOKE = ["tests/journeys/test_steps.py", "tests/swarm/test_smoke.py"]


def whole(tier, cores=2):
    if tier == "quick":
        return plan.quick(SMOKE, cores=cores)
    return plan.selection(tier, [], [], cores=cores)


@pytest.mark.parametrize("tier", ["quick", "rest", "full", "release"])
@pytest.mark.parametrize("cores", [1, 2, 8, 16, 256])
def test_each_process_gets_a_block_of_ports(tier, cores):
    # One more block for a pytest that a test starts.
    assert sum(run.processes for run in whole(tier, cores).runs) < ports.BLOCKS


@pytest.mark.parametrize("tier", ["quick", "rest", "full"])
def test_only_a_release_installs_ruby_php_java_and_rust(tier):
    languages = {"bundle", "composer", "javac", "cargo"}
    assert languages <= {*whole("release").tools}
    assert not languages & {*whole(tier).tools}


def test_the_quick_tier_needs_no_browser_and_one_engine():
    quick = whole("quick")
    assert (quick.with_browser, quick.with_check, quick.engines) == (False, False, 1)
    assert [run.targets for run in quick.runs if run.on_engines] == [(SMOKE[1],)]


def test_the_rest_is_the_full_tier_without_what_an_ordinary_user_has_run():
    local, on_engines, in_process = whole("full").runs
    rest = whole("rest")
    assert in_process.targets == whole("quick").runs[0].targets
    assert [(run.targets, run.marks) for run in rest.runs] == [
        (local.targets, "not swarm and not smoke"),
        (on_engines.targets, "swarm"),
    ]
    assert rest.with_check


@pytest.mark.parametrize("tier", ["rest", "full", "release"])
@pytest.mark.parametrize(("cores", "waits"), [(1, True), (2, True), (4, True), (16, False)])
def test_engines_run_beside_other_tests_only_with_cores_to_spare(tier, cores, waits):
    assert whole(tier, cores).engines_wait is waits


@pytest.mark.parametrize("suite", plan.SUITES)
def test_a_suite_s_name_runs_that_suite_alone(suite):
    chosen = plan.selection("full", [suite], [], cores=2)
    assert {run.targets for run in chosen.runs} == {(f"tests/{suite}",)}
    assert not chosen.with_check
