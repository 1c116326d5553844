"""The jobs of the release tier, and the files that can affect each.

Every test runs in exactly one job of `PARTITION`. The others repeat tests on another engine, or
run a script.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from suite_runner import plan
from suite_runner.plan import IN_PROCESS, LOCAL, NODES, SWARM, Place, Plan
from suite_runner.reports import is_document, is_test_file

#: Holds each job's result, and the soak test's evidence. Relative to the clone.
OUTPUT_DIRECTORY = "build/release"
MANUAL_TESTS = tuple(plan.SELECTION["manual"])
#: The engine of this Debian release stores images in containerd, as Docker 29 does.
NEXT_ENGINE = {"FUNKER_LAB_DEBIAN": "forky"}


@dataclass(frozen=True)
class Job:
    """A part of the release tier that one machine runs."""

    name: str
    #: Directories and files of tests.
    targets: tuple[str, ...] = ()
    places: tuple[Place, ...] = plan.PLACES
    env: Mapping[str, str] = field(default_factory=plan.ENGINE_TUNING.copy)
    #: Whether router and gateway are compiled, as in a released image.
    is_compiled: bool = False
    #: Options of pytest that leave out some tests of the targets.
    filters: tuple[str, ...] = ()
    nodes: int = 1
    #: The command of a job without targets.
    script: str = ""

    def plan(self, *, cores: int) -> Plan:
        """Return the job's plan, which fails if an engine or a tool is missing."""
        others = [f"--ignore={path}" for path in MANUAL_TESTS if self.name != "manual"]
        targets = [path for path in self.targets if f"--ignore={path}" not in others]
        selected = plan.parallel(
            targets, self.places, cores=cores, filters=[*others, *self.filters]
        )
        return replace(
            selected, env=self.env, is_compiled=self.is_compiled, nodes=self.nodes, may_skip=False
        )

    def is_affected_by(self, file: str, opened: Collection[str], imported: Collection[str]) -> bool:
        """Whether a change of this file of the clone voids the job's result.

        `opened` has the documents that the job has opened, and `imported` the test files that
        others import. Any file counts, unless it is known not to.
        """
        if self.name == "check":  # ruff also formats the code in the manual
            return True
        if is_document(file):
            return self.name == "manual" or file in opened
        if is_test_file(file):
            is_ours = self.name == "manual" or not plan.is_below(file, MANUAL_TESTS)
            return file in imported or (is_ours and plan.is_below(file, self.targets))
        return True


PARTITION = (
    Job("manual", MANUAL_TESTS),
    Job("in-process", IN_PROCESS.suites, env={"FUNKER_TESTS": "release"}),
    Job("local", LOCAL.suites, (LOCAL,), is_compiled=True),
    Job("swarm-backend", ("tests/swarm",), (SWARM,)),
    Job("swarm-journeys", plan.ON_BOTH_BACKENDS, (SWARM,)),
    Job("swarm-nodes", NODES.suites, (NODES,)),
)
#: The promises, and the files whose tests depend on how the engine stores images.
ON_THE_NEXT_ENGINE = ("-k", "promise or test_builder.py or test_disks.py or test_registry.py")
#: Programs start as users start them, because the forks of `tests/warm_python.py` hide bad imports.
LOWEST_VERSIONS = "FUNKER_VENV_VERSIONS=lowest FUNKER_TEST_NEW_INTERPRETERS=1"
SOAK = f"scripts/day --release --evidence {OUTPUT_DIRECTORY}/soak"
TUNED = " ".join(f"{name}={value}" for name, value in plan.ENGINE_TUNING.items())

JOBS = {
    job.name: job
    for job in (
        Job("check", script="scripts/check"),
        *PARTITION,
        # Without the tuning, so that this engine runs as users' engines do.
        Job("next-engine", SWARM.suites, (SWARM,), env=NEXT_ENGINE, filters=ON_THE_NEXT_ENGINE),
        Job("partitions", ("tests/faults/test_partitions.py",), (SWARM,), nodes=3),
        # With `CI`, a test fails without its tool, and isn't skipped. This tier starts no engine.
        Job("lowest-versions", script=f"env CI=true {LOWEST_VERSIONS} scripts/test"),
        Job("soak-local", script=f"{SOAK}-local --backend local"),
        Job("soak-swarm", script=f"env {TUNED} {SOAK}-swarm --short --backend swarm --nodes 3"),
    )
}
