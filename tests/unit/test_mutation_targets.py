"""The table of `scripts/mutate` names modules and tests that exist."""

from __future__ import annotations

import pytest
from mutation.targets import AREAS, ROOT, select


def test_each_module_exists_once_and_has_tests_that_every_run_includes():
    targets = select()
    assert len({target.path for target in targets}) == len(targets)
    for target in targets:
        assert target.tests, target
        assert [path for path in (target.path, *target.tests) if not (ROOT / path).exists()] == []
        assert all(path.startswith(("tests/unit/", "tests/simulation/")) for path in target.tests)


@pytest.mark.parametrize("name", ["slot", "slot.py", "runtime/python/funker_runtime/slot.py"])
def test_a_module_is_named_by_the_end_of_its_path_and_its_own_tests_run_first(name):
    (target,) = select([name])
    assert target.tests[0] == "tests/unit/runtime/test_slot.py"


@pytest.mark.parametrize("area", AREAS)
def test_an_area_selects_only_its_own_modules(area):
    assert {target.area for target in select([area])} == {area}
