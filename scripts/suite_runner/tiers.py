"""The tiers whose tests depend on the state of the clone: the quick one, `changed` and `ci`."""

from __future__ import annotations

import json
from dataclasses import replace

import workspace
from private_engine.errors import LabError

from suite_runner import changes, ci_cases, plan, records
from suite_runner.plan import IN_PROCESS, LOCAL, SWARM, Plan
from suite_runner.reports import is_test_file

#: Relative to the clone.
SLICE_FILE = "build/ci-slice.json"
LEFT_OUT_BY_QUICK = (
    "not run unless PostgreSQL is installed: the unit tests on PostgreSQL",
    "not run: lint, types, and tests with browsers and swarms: `scripts/test ci` or `changed`",
)


def quick(*, cores: int) -> Plan:
    """Return the plan of plain `scripts/test`."""
    smoke = replace(LOCAL, name="smoke", marks="smoke and not swarm")
    targets = [*IN_PROCESS.suites, *_files_with_mark("smoke")]
    runs = plan.parallel(targets, (IN_PROCESS, smoke), cores=cores).runs
    # The summary names what is missing, so each skipped test needn't be listed.
    options, env = (*plan.HANG_DETECTION, "-rfE"), {"FUNKER_TESTS": "quick"}
    return Plan(runs, options, env, tools={"curl": "curl"}, remarks=LEFT_OUT_BY_QUICK)


def ci(seed: str, *, cores: int) -> Plan:
    """Return the plan for `scripts/check`, the promises, and the slice that the seed chooses."""
    chosen = ci_cases.choose_slice(_test_files(), records.durations(workspace.ROOT), seed)
    print(f"seed {seed}: the slice has {len(chosen)} parts of files", flush=True)
    listing = workspace.ROOT / SLICE_FILE
    listing.parent.mkdir(exist_ok=True)
    listing.write_text(json.dumps(chosen))
    files = sorted({*(part.file for part in chosen), *_files_with_mark("promise")})
    places = (LOCAL, replace(SWARM, marks="swarm"))  # a promise may need a second engine
    cases = plan.parallel(files, places, cores=cores, filters=[f"--promises-and={listing}"])
    return replace(cases, with_check=True, may_skip=False)


def changed(base: str, *, cores: int) -> Plan:
    """Return the plan for the files that differ from `base`. Raises LabError."""
    try:
        common = workspace.git("merge-base", base, "HEAD").strip()
    except LabError:
        raise LabError(f"{base} isn't a commit of this clone", hint="try `changed main`") from None
    differing = workspace.git("diff", "--name-only", "--no-renames", "-z", common)
    untracked = workspace.git("ls-files", "--others", "--exclude-standard", "-z")
    test_files, selected, remarks = _test_files(), set[str](), []
    for file in filter(None, (differing + untracked).split("\0")):
        if tests := changes.tests_of(file, test_files):
            selected.update(tests)
        elif not is_test_file(file):  # a deleted test file needs no tests
            selected.update(_files_with_mark("promise"))
            remarks.append(f"{file} may affect any test, but only the promises' files ran for it")
    if not selected:
        raise LabError(f"nothing to test differs from {base}", hint="name an earlier commit")
    return replace(plan.parallel(sorted(selected), cores=cores), remarks=tuple(remarks))


def _test_files() -> list[str]:
    found = workspace.ROOT.glob("tests/**/test_*.py")
    return sorted(str(file.relative_to(workspace.ROOT)) for file in found)


def _files_with_mark(mark: str) -> list[str]:
    """Return the end-to-end files with a mark. Collecting all would take each process 10 s."""
    return [
        file
        for file in _test_files()
        if not plan.is_below(file, IN_PROCESS.suites)
        and f"mark.{mark}" in (workspace.ROOT / file).read_text("utf-8")
    ]
