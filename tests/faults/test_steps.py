"""No step of a job runs twice and no decision changes, whichever process is killed."""

from __future__ import annotations

import contextlib
import random
import re
import shutil
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from funker.backends.local.install.controller_process import controller_processes
from funker.client.call_encoding import decode_result, encode_value
from funker.client.transport.base import invoke
from funker.images.source.reader import read_source
from funker.jobs.queue.store import Store
from tests.faults import load
from tests.faults.harness import JOBS, PROGRAM, ROUTER
from tests.faults.local_harness import LocalHarness
from tests.faults.test_jobs import check_ticket_use, jobs_of
from tests.waiting import WAIT_TIMEOUT_S

#: The steps of every finished job. It also has one of `left won` and `right won`.
STEPS = {"first", *(f"{branch} {part}" for branch in "abc" for part in (1, 2)), "last"}
NUMBER, KILLS = 24, 8
HANDLER = """
import asyncio, random
import funker
from load import record_ticket_use
from notes import _RUNS, begin

record_ticket_use(_RUNS)

async def handle(key):
    async def work(name):
        begin(f"{key} {name}")
        await asyncio.sleep(0.04 * random.random())

    async def step(name):
        await funker.aio.step(name, work, name)
        await asyncio.sleep(0.05)

    async def branch(name):
        await step(f"{name} 1")
        if name == "a":
            await funker.aio.sleep(0.5, name="nap")
        await step(f"{name} 2")

    await step("first")
    await asyncio.gather(*map(branch, "abc"))
    # Both are due by the time of a replay, and either may have finished first.
    left, right = (
        asyncio.create_task(funker.aio.sleep(0.2 + 0.2 * random.random(), name=name))
        for name in ("left", "right")
    )
    done, _ = await asyncio.wait([left, right], return_when=asyncio.FIRST_COMPLETED)
    await step("left won" if left in done else "right won")
    await funker.aio.sleep(0.5, name="rest")
    await step("last")
"""


class SecondJobProcess:
    """A job process beside the controller's own."""

    def __init__(self, harness: LocalHarness) -> None:
        processes = controller_processes(harness.state, harness.environ)
        (self._environ,) = (each._environment for each in processes if each.name == "jobs")
        self._start()

    def _start(self) -> None:
        self._process = subprocess.Popen([sys.executable, "-m", JOBS], env=self._environ)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def restart(self) -> None:
        self.kill()
        self._start()

    def restart_if_ended(self) -> None:
        if self._process.poll() is not None:
            self._start()


@pytest.fixture
def job_harness(
    request: pytest.FixtureRequest,
) -> Iterator[tuple[LocalHarness, SecondJobProcess | None]]:
    """A local backend. With PostgreSQL, it has a second job process."""
    if request.param == "sqlite":
        yield request.getfixturevalue("local"), None
        return
    with contextlib.closing(LocalHarness(request.getfixturevalue("postgres"))) as harness:
        second = SecondJobProcess(harness)
        yield harness, second
        second.kill()


@pytest.mark.parametrize(
    ("job_harness", "isolation", "count"),
    [
        ("sqlite", "none", 2 * NUMBER),
        ("sqlite", "process", NUMBER),
        ("postgresql", "none", 2 * NUMBER),
    ],
    indirect=["job_harness"],
)
def test_no_step_runs_twice_and_each_job_ends_or_names_its_step(
    isolation: str,
    count: int,
    job_harness: tuple[LocalHarness, SecondJobProcess | None],
    seed: int,
    log: Callable[[str], None],
    tmp_path: Path,
) -> None:
    harness, second = job_harness
    name, rng = f"steps-{isolation}-{seed}", random.Random(seed)
    (tmp_path / "handler.py").write_text(HANDLER)
    shutil.copy(PROGRAM / "handler.py", tmp_path / "notes.py")
    shutil.copy(load.__file__, tmp_path / "load.py")
    harness.clear_ledger()
    source = read_source(tmp_path, name=name)
    harness.deploy(
        name, source=source, isolation=isolation, preload=isolation == "process", replicas=4
    )
    keys = {}
    with harness.backend.transport() as transport:
        for number in range(count):
            job = {"function": name, "value": {"key": number}, "delay": number * KILLS / count}
            content_type, body = encode_value({"do": "submit", **job})
            keys[decode_result(invoke(transport, "funker.jobs", body, content_type))["id"]] = number
    victims = [ROUTER, JOBS, "replica", "worker"] * (KILLS // 4)
    rng.shuffle(victims)
    for victim in victims:
        threading.Event().wait(2 * rng.random())
        if victim == "replica":
            harness.kill(lambda: harness.main_process(name, rng.random()))
        elif victim == "worker":
            harness.kill(lambda: harness.worker(name, rng.random()))
        elif victim == JOBS and second and rng.random() < 0.5:
            second.restart()
        else:
            harness.kill_module(victim)
        if second:
            second.restart_if_ended()
    last_kill_at = time.monotonic()
    while left := [job for job in jobs_of(harness, name) if not job["ended_at"]]:
        assert time.monotonic() < last_kill_at + 2 * WAIT_TIMEOUT_S, left
        threading.Event().wait(0.2)
    drain_s = time.monotonic() - last_kill_at
    jobs = jobs_of(harness, name)
    harness.backend.remove(name)

    ran = Counter(run.key for run in harness.ledger().runs)
    states = dict(Counter(job["state"] for job in jobs))
    log(f"\n{ran.total()} steps, {KILLS} kills: {states}, drained in {drain_s:.0f} s")
    assert max(ran.values()) == 1
    for job in jobs:
        prefix = f"{keys[job['id']]} "
        done = {key.removeprefix(prefix) for key in ran if key.startswith(prefix)}
        assert not done >= {"left won", "right won"}, job
        if job["state"] == "done":
            assert done - STEPS in ({"left won"}, {"right won"})
            assert done >= STEPS
        else:  # before its first step, a job is like any other
            # A job is lost with its replica, but dead if only its worker is killed.
            assert job["state"] == "lost" or (job["state"] == "dead" and not done), job["error"]
            assert not done or re.search(r"the step '.*' may have run", job["error"]), job
    if isolation == "none":  # a process for one call makes too few requests to use a ticket
        check_ticket_use(harness, log)
    if second:
        store = Store(harness.environ["FUNKER_STORE"])
        with contextlib.closing(store), store.transaction() as connection:
            owners = connection.exec_driver_sql("SELECT DISTINCT owner FROM jobs").all()
        assert len(owners) > 1
