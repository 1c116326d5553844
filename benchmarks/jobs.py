"""Measures job throughput: how many jobs are stored and completed per second.

submits     stored jobs per second with many concurrent submissions, alternating with a bare writer
            to the same disk, which commits after each insert
jobs        jobs per second from submission to stored result, each in a fresh process, compared with
            RQ, which also forks for each job, and Celery with `max_tasks_per_child=1`; both use
            Redis and one worker per CPU

The benchmark installs RQ and Celery from the package index into a temporary virtual environment.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from benchmarks.report import Report, at_least, main, percentile
from benchmarks.rig.local import LocalRig
from benchmarks.rig.swarm import PROGRAMS

TURNS = 5
#: Jobs to submit at once.
AT_ONCE = 64
#: Jobs for Celery, which starts a new Python for each.
FEW = 40
#: Targets: a share of the bare writer's pace, and a multiple of RQ's pace.
OF_THE_WRITER, OF_RQ = 0.5, 2.0
#: Seconds for Redis to start.
PATIENCE = 60.0


def measure(report: Report, *, seconds: float, jobs: float) -> None:
    with tempfile.TemporaryDirectory(prefix="funker-bench-") as place:
        submits(report, Path(place), seconds)
        done(report, Path(place), int(jobs))


def submits(report: Report, place: Path, seconds: float) -> None:
    ours = []
    bare = []
    with LocalRig() as rig:
        rig.function("add", replicas=1, isolation="process")
        for turn in range(TURNS):
            bare.append(rate(rig.run("insert.py", place / f"{turn}.db", seconds)))
            ours.append(rate(rig.run("submit.py", "for", seconds, AT_ONCE, env=rig.environment)))
    floor = percentile(bare, 50)
    report.add(
        f"jobs stored, {AT_ONCE} submitted at a time",
        percentile(ours, 50),
        "per second",
        floor=floor,
        floor_is="bare writer with one insert a commit",
        target=at_least(OF_THE_WRITER * floor, f"{OF_THE_WRITER:g} of the writer"),
    )


def done(report: Report, place: Path, jobs: int) -> None:
    cpus = os.cpu_count() or 1
    ours = []
    rq = []
    with LocalRig() as rig, others(place) as (python, environment):
        rig.function("add", replicas=1, isolation="process")

        def run(name: str, number: int) -> float:
            command = [python, str(PROGRAMS / "queues.py"), name, str(number)]
            told = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True)
            return rate(json.loads(told.stdout))

        worker = [python, "-m", "rq.cli", "worker", "--quiet", "--url", environment["REDIS_URL"]]
        with contextlib.ExitStack() as workers:
            for _ in range(cpus):
                workers.enter_context(running(worker, environment))
            run("rq", cpus)
            for _ in range(TURNS):
                ours.append(rate(rig.run("submit.py", "all", jobs, AT_ONCE, env=rig.environment)))
                rq.append(run("rq", jobs))
        worker = [python, "-m", "celery", "-A", "queues", "worker", "--loglevel=ERROR"]
        worker += [f"--concurrency={cpus}", "--max-tasks-per-child=1"]
        with running(worker, environment):
            run("celery", cpus)
            celery = run("celery", FEW)
    floor = percentile(rq, 50)
    value = percentile(ours, 50)
    report.add(
        "jobs from being submitted to a stored result",
        value,
        "per second",
        floor=floor,
        floor_is=f"RQ with {cpus} workers",
        target=at_least(OF_RQ * floor, f"{OF_RQ:g} times RQ"),
    )
    report.add(
        "jobs from being submitted to a stored result",
        value,
        "per second",
        floor=celery,
        floor_is=f"Celery with {cpus} workers and max_tasks_per_child=1",
    )


def rate(told: dict[str, float]) -> float:
    return told["jobs"] / told["seconds"]


@contextlib.contextmanager
def others(place: Path) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield a Python with RQ and Celery, and the environment for it, with a Redis of its own."""
    subprocess.run([sys.executable, "-m", "venv", place / "venv"], check=True)
    python = str(place / "venv/bin/python")
    packages = (
        "pip",
        "install",
        "-qq",
        "--disable-pip-version-check",
        "rq",
        "celery[redis]",
        "packaging",
    )
    subprocess.run([python, "-m", *packages], check=True)
    socket = place / "redis"
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(place),
        "PYTHONPATH": str(PROGRAMS),
        "PYTHONDONTWRITEBYTECODE": "1",
        "REDIS_URL": f"unix://{socket}",
    }
    redis = ["redis-server", "--port", "0", "--unixsocket", str(socket), "--dir", str(place)]
    with running([*redis, "--loglevel", "warning"], environment):
        until = time.monotonic() + PATIENCE
        while not socket.exists():
            if time.monotonic() > until:
                raise TimeoutError("Redis doesn't come up")
            time.sleep(0.02)
        yield python, environment


@contextlib.contextmanager
def running(command: list[str], environment: dict[str, str]) -> Iterator[None]:
    """Run a command during the block, and kill it with all its children at the end."""
    process = subprocess.Popen(command, env=environment, start_new_session=True)
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


if __name__ == "__main__":
    main("jobs", measure, seconds=5.0, jobs=1000.0)
