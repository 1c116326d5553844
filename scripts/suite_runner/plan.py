"""Decides which pytest processes `scripts/test` runs, and which tools and engines they need."""

from __future__ import annotations

import tomllib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

#: The manual's tests, the promises, the tools, and the tests of each part of the source.
SELECTION = tomllib.loads((Path(__file__).parents[2] / "tests/selection.toml").read_text("utf-8"))
#: Longest first, so that no long suite starts last when suites run in parallel.
SUITES = (
    "faults", "docs", "contract", "swarm", "journeys", "integration", "conformance", "simulation",
    "unit",
)  # fmt: skip
ON_BOTH_BACKENDS = ("tests/faults", "tests/docs", "tests/contract", "tests/journeys")

#: With the first two, Docker's Go programs need a fifth less CPU time. The third raises the
#: engines' priority, because tests poll them.
ENGINE_TUNING = {"GOGC": "500", "GOMAXPROCS": "1", "FUNKER_LAB_GOES_FIRST": "1"}
#: pytest prints where a test hangs, and ends the process. A test takes up to 15 minutes.
HANG_DETECTION = (
    "--max-worker-restart=0",
    *("-o", "faulthandler_timeout=1200"),
    *("-o", "faulthandler_exit_on_timeout=true"),
)


@dataclass(frozen=True)
class Place:
    """Where tests run. Each test has one place, and each place gets its own pytest processes."""

    name: str
    suites: tuple[str, ...]
    #: An expression for `pytest -m`.
    marks: str
    #: The processes, and the scripts that tests start, must fit into `tests/ports.py`.
    max_processes: int
    processes_per_core: int = 2
    #: Whether each process gets an engine.
    on_engines: bool = False


IN_PROCESS = Place("in-process", ("tests/simulation", "tests/unit"), "", 4, processes_per_core=1)
#: More processes than cores, because some wait for timeouts.
LOCAL = Place(
    "local", (*ON_BOTH_BACKENDS, "tests/integration", "tests/conformance"), "not swarm", 8
)
#: Starting containers takes CPU time, but stopping them is mostly waiting.
SWARM = Place(
    "swarm", (*ON_BOTH_BACKENDS, "tests/swarm"), "swarm and not nodes", 3, on_engines=True
)
#: Each process of these tests also starts a swarm of up to three nodes.
NODES = Place("nodes", ("tests/journeys", "tests/swarm"), "nodes", 3, on_engines=True)
PLACES = (IN_PROCESS, LOCAL, SWARM, NODES)


@dataclass(frozen=True)
class Run:
    """One invocation of pytest."""

    place: Place
    targets: tuple[str, ...]
    processes: int = 1
    #: Options of pytest that leave out some tests of the targets.
    filters: tuple[str, ...] = ()

    def arguments(self, *, processes: int) -> list[str]:
        # One process runs all tests of a file, which share fixtures. Files keep our order.
        parallel = ("-n", str(processes), "--dist", "loadfile", "--no-loadscope-reorder")
        marks = ("-m", self.place.marks) if self.place.marks else ()
        return [*marks, *self.filters, *(parallel if processes > 1 else ()), *self.targets]


@dataclass(frozen=True)
class Plan:
    """The runs of one command, and what they need."""

    runs: tuple[Run, ...]
    #: Options of pytest for each run, and for the rerun.
    options: tuple[str, ...] = HANG_DETECTION
    env: Mapping[str, str] = field(default_factory=ENGINE_TUNING.copy)
    #: By command, the Debian packages to install.
    tools: Mapping[str, str] = field(default_factory=dict)
    #: The size of the first swarm.
    nodes: int = 1
    #: Whether `scripts/check` runs, too.
    with_check: bool = False
    #: Whether the tests run in a copy of the clone whose router and gateway are compiled.
    is_compiled: bool = False
    #: Whether a missing tool or engine only skips the tests that need it. Otherwise the plan fails.
    may_skip: bool = True
    #: What the plan leaves out, for the last lines of the output.
    remarks: tuple[str, ...] = ()

    @property
    def engines(self) -> int:
        return max((run.processes for run in self.runs if run.place.on_engines), default=0)


def parallel(
    targets: Sequence[str],
    places: Sequence[Place] = PLACES,
    *,
    cores: int,
    filters: Sequence[str] = (),
) -> Plan:
    """Return the plan for the tests of these directories and files that run in these places."""
    runs = []
    for place in places:
        if own := tuple(target for target in targets if is_below(target, place.suites)):
            processes = min(place.processes_per_core * cores, place.max_processes)
            if all(target.endswith(".py") for target in own):
                processes = min(processes, len(own))
            runs.append(Run(place, own, processes, tuple(filters)))
    return Plan(tuple(runs), tools=tools_for([target for run in runs for target in run.targets]))


def single_process(targets: Sequence[str], options: Sequence[str]) -> Plan:
    """Return the plan for tests that the user selects, or debugs, with options of pytest."""
    needs_engine = any(is_below(target, SWARM.suites) for target in targets)
    anywhere = Place("tests", (), "", 1, on_engines=needs_engine)
    return Plan((Run(anywhere, tuple(targets)),), tuple(options), tools=tools_for(targets))


def tools_for(targets: Sequence[str]) -> dict[str, str]:
    """Return by command the Debian packages that the tests of these targets need."""
    return {
        command: package
        for group in SELECTION["tools"]
        for path in group["tests"]
        if any(is_below(target, [path]) or is_below(path, [target]) for target in targets)
        for command, package in group["packages"].items()
    }


def is_below(target: str, paths: Iterable[str]) -> bool:
    """Whether a path or a test's ID is one of these paths, or inside one."""
    return any(f"{target}/".startswith((f"{path}/", f"{path}::")) for path in paths)
