"""What each tier of `scripts/test` runs and installs."""

from fnmatch import filter as matching
from pathlib import Path

import pytest
from suite_runner import changes, plan, tiers

from tests import ports

ROOT = Path(__file__).resolve().parents[3]
TEST_FILES = sorted(str(file.relative_to(ROOT)) for file in ROOT.glob("tests/**/test_*.py"))
ALL_SUITES = [f"tests/{suite}" for suite in plan.SUITES]


@pytest.mark.parametrize("cores", [1, 2, 16, 256])
def test_each_process_gets_a_block_of_ports(cores):
    # One more block for a pytest that a test starts.
    assert max(run.processes for run in plan.parallel(ALL_SUITES, cores=cores).runs) < ports.BLOCKS


def test_the_quick_tier_needs_no_browser_no_engine_and_no_server():
    quick = tiers.quick(cores=2)
    assert (quick.engines, [*quick.tools]) == (0, ["curl"])
    in_process, smoke = quick.runs
    assert in_process.targets == ("tests/simulation", "tests/unit")
    assert "tests/journeys/test_getting_started.py" in smoke.targets


@pytest.mark.parametrize(
    ("target", "places"),
    [
        ("tests/unit", ["in-process"]),
        ("tests/integration/router", ["local"]),
        ("tests/contract/test_errors.py", ["local", "swarm"]),
        ("tests/journeys", ["local", "swarm", "nodes"]),
        ("tests/swarm", ["swarm", "nodes"]),
    ],
)
def test_a_target_runs_alone_in_each_place_of_its_suite(target, places):
    runs = plan.parallel([target], cores=2).runs
    assert [(run.place.name, run.targets) for run in runs] == [(name, (target,)) for name in places]


def test_a_single_file_gets_one_process_and_one_engine():
    single = plan.parallel(["tests/contract/test_errors.py"], cores=8)
    assert ([run.processes for run in single.runs], single.engines) == ([1, 1], 1)


@pytest.mark.parametrize(
    ("target", "needs_caddy", "needs_java"),
    [
        ("tests/integration", True, True),
        ("tests/integration/local/test_languages.py::test_any", True, True),
        ("tests/integration/local/test_keys.py", True, False),
        ("tests/swarm", False, False),
        ("tests/unit", False, False),
    ],
)
def test_tools_are_installed_only_for_the_tests_that_use_them(target, needs_caddy, needs_java):
    selected = plan.single_process([target], [])
    assert ("caddy" in selected.tools, "javac" in selected.tools) == (needs_caddy, needs_java)


@pytest.mark.parametrize(
    ("changed", "selected", "left_out"),
    [
        ("funker/router/server.py", "integration/router/test_server.py", "swarm/test_builder.py"),
        ("funker/router/server.py", "simulation/test_router.py", "unit/cli/test_main.py"),
        ("funker/adoption/labels.py", "swarm/test_adopted.py", "swarm/test_builder.py"),
        (
            "funker/gateway/api/openfaas.py",
            "integration/local/test_openfaas.py",
            "docs/test_pages.py",
        ),
        ("docs/guides/jobs.md", "docs/test_pages.py", "simulation/test_router.py"),
        ("tests/faults/test_jobs.py", "faults/test_jobs.py", "faults/test_steps.py"),
        ("tests/faults/judge/any.py", "faults/test_steps.py", "swarm/test_faults.py"),
    ],
)
def test_a_change_selects_the_tests_of_its_package(changed, selected, left_out):
    tests = changes.tests_of(changed, TEST_FILES)
    assert f"tests/{selected}" in tests
    assert f"tests/{left_out}" in {*TEST_FILES} - {*tests}


def test_each_module_has_tests_beside_the_simulations():
    others = [file for file in TEST_FILES if not file.startswith("tests/simulation/")]
    modules = [*ROOT.glob("funker/*.py"), *ROOT.glob("funker/*/__init__.py")]
    paths = [str(module.relative_to(ROOT)) for module in modules]
    assert [path for path in paths if not changes.tests_of(path, others)] == []


def test_each_entry_of_the_selection_matches_a_file():
    patterns = {tests for row in plan.SELECTION["tests_of"].values() for tests in row}
    assert [each for each in patterns if not matching(TEST_FILES, f"tests/{each}*")] == []
    assert [path for path in plan.SELECTION["manual"] if not (ROOT / path).exists()] == []
