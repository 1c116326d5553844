"""Decides which pytest processes `scripts/test` runs, and which tools and engines they need."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

#: `rest` is `full` without what `quick` runs when it has no engine.
Tier = Literal["quick", "rest", "full", "release"]

#: Longest first, so that no long suite starts last when suites run in parallel.
SUITES = (
    "faults", "docs", "contract", "swarm", "journeys", "integration", "conformance", "simulation",
    "unit",
)  # fmt: skip
#: Suites with tests that need an engine.
ON_AN_ENGINE = ("tests/faults", "tests/contract", "tests/swarm", "tests/journeys", "tests/docs")
#: Suites that mostly compute. They get processes of their own, so that no other process has to
#: collect their thousands of tests.
IN_PROCESS = ("tests/simulation", "tests/unit")
WITH_TOOLS = ("tests/integration", "tests/docs", "tests/journeys")

#: By command, the Debian packages that each tier needs in addition to the previous one.
QUICK_TOOLS = {"curl": "curl"}
#: Without it, the quick tier skips the unit tests on PostgreSQL.
POSTGRESQL = {"pg_lsclusters": "postgresql"}
FULL_TOOLS = {
    **POSTGRESQL,
    "caddy": "caddy",
    "certutil": "libnss3-tools",
    "docker-registry": "docker-registry",
    "go": "golang-go",
    "nginx": "nginx-light",
    "promtool": "prometheus",
}
RELEASE_TOOLS = {
    "bundle": "ruby-bundler",
    "cargo": "cargo",
    "composer": "composer",
    "haproxy": "haproxy",
    "javac": "default-jdk-headless",
}

#: Engines, each with one pytest process. Starting containers takes CPU time, but stopping them is
#: mostly waiting.
ENGINES = 3
#: Engines have priority, and each can use two cores. With fewer cores than this, other tests would
#: get a few percent of the CPU time beside them, and would fail by timeouts.
MIN_CORES_TO_OVERLAP = 2 * ENGINES + 2
#: Upper limits for the pytest processes of one run. All runs together, and the scripts that tests
#: start, have to fit into the blocks of `tests/ports.py`.
MAX_IN_PROCESS, MAX_END_TO_END = 4, 8

#: Seconds after which a test counts as hung. On a busy machine, the longest test takes three
#: minutes, and the longest of the release tier 15.
HANG_TIMEOUT_S, RELEASE_HANG_TIMEOUT_S = 600, 1800
#: One process runs all tests of a file, which share fixtures. Files keep our order.
BY_FILE = ("--dist", "loadfile", "--no-loadscope-reorder")
#: Each process takes the next test when it is free.
BY_TEST = ("--dist", "load", "--maxschedchunk", "1")


@dataclass(frozen=True)
class Run:
    """One invocation of pytest."""

    name: str
    targets: tuple[str, ...]
    #: An expression for `pytest -m`.
    marks: str = ""
    processes: int = 1
    #: Whether each process gets an engine.
    on_engines: bool = False
    #: How the processes share the tests.
    distribution: tuple[str, ...] = BY_FILE

    def arguments(self, *, processes: int) -> list[str]:
        marks = ("-m", self.marks) if self.marks else ()
        parallel = ("-n", str(processes), *self.distribution) if processes > 1 else ()
        return [*marks, *parallel, *self.targets]


@dataclass(frozen=True)
class Plan:
    """The runs of one command, and what they need."""

    tier: Tier
    runs: tuple[Run, ...]
    #: Options of pytest for each run.
    options: tuple[str, ...] = ()
    #: By command, the Debian packages to install.
    tools: Mapping[str, str] = field(default_factory=dict)
    with_browser: bool = False
    #: Whether `scripts/check` runs, too.
    with_check: bool = False
    #: Whether a run on engines waits until the others have ended. Otherwise all run in parallel.
    engines_wait: bool = False
    #: Whether the tests run in a copy of the clone whose router and gateway are compiled.
    is_compiled: bool = False
    #: Whether a missing tool or engine only skips the tests that need it. Otherwise the plan fails.
    may_skip: bool = True

    @property
    def engines(self) -> int:
        return sum(run.processes for run in self.runs if run.on_engines)


def quick(smoke_files: Sequence[str], *, cores: int) -> Plan:
    """Return the plan of plain `scripts/test`. `smoke_files` have tests with the mark `smoke`."""
    on_a_swarm = tuple(file for file in smoke_files if file.startswith("tests/swarm/"))
    local = tuple(file for file in smoke_files if file not in on_a_swarm)
    runs = (
        Run("unit tests and simulations", IN_PROCESS, processes=min(cores, MAX_IN_PROCESS)),
        Run("smoke tests", local, "smoke and not swarm", min(cores, MAX_IN_PROCESS)),
        Run("the smoke test on a swarm", on_a_swarm, "smoke", on_engines=True),
    )
    # The summary names what is missing, so each skipped test needn't be listed.
    return Plan("quick", runs, (*hang_detection("quick"), "-rfE"), QUICK_TOOLS)


def selection(tier: Tier, places: Sequence[str], options: Sequence[str], *, cores: int) -> Plan:
    """Return the plan for these suites or paths; for all suites if there are none.

    Whole suites run in parallel. Paths and options of pytest use one process.
    """
    targets = targets_of(places or SUITES)
    if tier == "rest":
        targets = tuple(target for target in targets if target not in IN_PROCESS)
    needs_tools = any(target.startswith(WITH_TOOLS) for target in targets)
    tools = QUICK_TOOLS | FULL_TOOLS | (RELEASE_TOOLS if tier == "release" else {})
    if options or not all(place in SUITES for place in places):
        needs_engine = any(target.startswith(ON_AN_ENGINE) for target in targets)
        runs: Sequence[Run] = [Run("tests", targets, on_engines=needs_engine)]
    else:
        runs = _parallel_runs(tier, targets, cores)
        options = hang_detection(tier)
    return Plan(
        tier,
        tuple(runs),
        tuple(options),
        tools if needs_tools else {},
        with_browser=needs_tools,
        with_check=not places and len(runs) > 1,
        engines_wait=cores < MIN_CORES_TO_OVERLAP,
    )


def hang_detection(tier: Tier) -> tuple[str, ...]:
    """Return the options with which pytest prints where a test hangs, and ends the process."""
    timeout_s = RELEASE_HANG_TIMEOUT_S if tier == "release" else HANG_TIMEOUT_S
    return (
        "--max-worker-restart=0",
        *("-o", f"faulthandler_timeout={timeout_s}"),
        *("-o", "faulthandler_exit_on_timeout=true"),
    )


def targets_of(places: Sequence[str]) -> tuple[str, ...]:
    """Return the paths of these suites or paths."""
    return tuple(f"tests/{place}" if place in SUITES else place for place in places)


def end_to_end_processes(cores: int) -> int:
    """Return the number of pytest processes for tests that start programs, but need no engine.

    More than cores, because some wait for timeouts. But each keeps a controller, whose heartbeats
    take 40 ms of CPU time a second.
    """
    return min(2 * cores, MAX_END_TO_END)


def _parallel_runs(tier: Tier, targets: Sequence[str], cores: int) -> list[Run]:
    in_process = tuple(target for target in targets if target in IN_PROCESS)
    local = tuple(target for target in targets if target not in (*IN_PROCESS, "tests/swarm"))
    on_engines = tuple(target for target in targets if target in ON_AN_ENGINE)
    # Beside the other runs, one process is done before they are.
    alone = 1 if local else min(cores, MAX_IN_PROCESS)
    marks = "not swarm and not smoke" if tier == "rest" else "not swarm"
    runs = (
        Run("tests without an engine", local, marks, end_to_end_processes(cores)),
        Run("tests on an engine", on_engines, "swarm", ENGINES, on_engines=True),
        Run("unit tests and simulations", in_process, processes=alone),
    )
    return [run for run in runs if run.targets]
