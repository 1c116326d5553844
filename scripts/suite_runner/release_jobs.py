"""The jobs of the release tier, and the plan of each.

Every test runs in exactly one job of `PARTITION`. The other jobs repeat tests under other
conditions, or run the soak test.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from pathlib import Path

from suite_runner import plan
from suite_runner.plan import Plan, Run

#: Split a job that takes longer than this on two cores.
MAX_MINUTES = 45
#: Holds each job's result, its JUnit file, and the coverage report. Relative to the clone.
OUTPUT_DIRECTORY = "build/release"
#: The engine of this Debian release stores images in containerd, as Docker 29 does.
NEXT_ENGINE = {"FUNKER_LAB_DEBIAN": "forky"}


@dataclass(frozen=True)
class PytestJob:
    """One run of pytest."""

    name: str
    #: Glob patterns of test files, relative to `tests/`. Files start in this order, so the longest
    #: come first. In `PARTITION`, a file belongs to the first job that matches it.
    patterns: tuple[str, ...]
    #: With engines, the job runs the tests marked `swarm`, and without, all others.
    engines: int = 0
    #: How the engines share the tests.
    distribution: tuple[str, ...] = plan.BY_FILE
    tier: plan.Tier = "release"
    env: Mapping[str, str] = field(default_factory=dict)
    options: tuple[str, ...] = ()
    with_check: bool = False
    #: Whether router and gateway are compiled, as in a released image.
    is_compiled: bool = False


@dataclass(frozen=True)
class SoakJob:
    """One run of `scripts/day`."""

    name: str
    arguments: tuple[str, ...]


Job = PytestJob | SoakJob

IN_PROCESS = ("simulation/*", "unit/*")
IMAGE_TESTS = (
    "swarm/test_languages.py", "swarm/test_dockerfiles.py", "swarm/test_disks.py",
    "swarm/test_builder.py", "swarm/test_wheel.py", "swarm/test_registry.py",
    "swarm/test_examples.py", "swarm/test_rebuild.py", "swarm/test_fresh_runner.py",
)  # fmt: skip

PARTITION = (
    PytestJob("in-process", IN_PROCESS, with_check=True),
    PytestJob("local-backend", ("integration/local/*", "contract/*", "faults/*")),
    PytestJob("local-journeys", ("journeys/*", "docs/*")),
    PytestJob("components", ("integration/*", "conformance/*")),
    # These tests start further swarms of up to three nodes, so fewer run at once.
    PytestJob("swarm-node-loss", ("journeys/test_node_*.py",), engines=1),
    PytestJob(
        "swarm-nodes",
        (
            "swarm/test_rolling_update.py", "swarm/test_nodes.py", "swarm/test_*_node.py",
            "swarm/test_missing_images.py", "swarm/test_reconciling.py", "swarm/test_lab.py",
        ),
        engines=2,
    ),
    PytestJob(
        "swarm-upgrades",
        (
            "journeys/test_backup.py", "journeys/test_upgrade.py", "journeys/test_moving_jobs.py",
            "journeys/test_key_rotation.py", "faults/*",
        ),
        engines=2,
    ),
    PytestJob("swarm-images", IMAGE_TESTS, engines=plan.ENGINES),
    PytestJob("swarm-backend", ("swarm/test_adopt*", "swarm/*"), engines=plan.ENGINES),
    # On one engine, this file takes 40 minutes.
    PytestJob(
        "swarm-rollouts", ("contract/test_rollouts.py",), plan.ENGINES, distribution=plan.BY_TEST
    ),
    PytestJob("swarm-contract", ("contract/*",), engines=plan.ENGINES),
    PytestJob(
        "swarm-web-apps",
        (
            "journeys/test_access*", "journeys/test_web*", "journeys/test_stopping.py",
            "journeys/test_stop_first.py", "journeys/test_health_checks.py",
            "journeys/test_restart.py",
        ),
        engines=plan.ENGINES,
    ),
    PytestJob("swarm-journeys", ("docs/*", "journeys/*"), engines=plan.ENGINES),
)  # fmt: skip

JOBS: Mapping[str, Job] = {
    job.name: job
    for job in (
        *PARTITION,
        PytestJob("next-engine", ("swarm/*",), plan.ENGINES, tier="full", env=NEXT_ENGINE),
        PytestJob("next-engine-images", IMAGE_TESTS, plan.ENGINES, env=NEXT_ENGINE),
        PytestJob("compiled", ("integration/*", "simulation/*"), tier="full", is_compiled=True),
        PytestJob(
            "coverage",
            IN_PROCESS,
            tier="full",
            options=(
                "--cov",
                "--cov-report=term:skip-covered",
                f"--cov-report=html:{OUTPUT_DIRECTORY}/coverage",
            ),
        ),
        SoakJob("soak-local", ("--release", "--backend", "local")),
        SoakJob("soak-swarm", ("--release", "--backend", "swarm", "--nodes", "3")),
    )
}


def files_of(job: PytestJob, test_files: Sequence[str]) -> tuple[str, ...]:
    """Return the job's files. All paths are relative to the clone."""
    earlier_jobs = PARTITION[: PARTITION.index(job)] if job in PARTITION else ()
    taken = {
        file
        for earlier in earlier_jobs
        if bool(earlier.engines) == bool(job.engines)
        for file in _matching(earlier.patterns, test_files)
    }
    return tuple(file for file in _matching(job.patterns, test_files) if file not in taken)


def plan_of(job: PytestJob, test_files: Sequence[str], *, clone: Path, cores: int) -> Plan:
    """Return the job's plan, which fails if an engine or a tool is missing."""
    files = files_of(job, test_files)
    if job.engines:
        run = Run(
            job.name, files, "swarm", job.engines, on_engines=True, distribution=job.distribution
        )
    elif job.patterns == IN_PROCESS:
        run = Run(job.name, files, processes=min(cores, plan.MAX_IN_PROCESS))
    else:
        run = Run(job.name, files, "not swarm", plan.end_to_end_processes(cores))
    junit = f"--junitxml={clone / OUTPUT_DIRECTORY / job.name}.xml"
    return replace(
        plan.selection(job.tier, plan.SUITES, (), cores=cores),  # for its tools
        runs=(run,),
        options=(*plan.hang_detection(job.tier), junit, *job.options),
        with_check=job.with_check,
        is_compiled=job.is_compiled,
        may_skip=False,
    )


def _matching(patterns: Sequence[str], test_files: Sequence[str]) -> list[str]:
    matches = (
        file for pattern in patterns for file in test_files if fnmatchcase(file, f"tests/{pattern}")
    )
    return [*dict.fromkeys(matches)]
