"""Several processes run jobs from one shared PostgreSQL database."""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import funker
from funker.backends.local.backend import Local
from funker.backends.local.install.controller_process import controller_processes
from funker.backends.local.state import StateDirectory
from funker.jobs.queue.store import CLAIM_TTL_S, Store
from tests.integration.jobs.test_jobs import kill_job_service, run_counts, runs_dir
from tests.integration.local.conftest import Machine, kill
from tests.postgres import Postgres
from tests.waiting import WAIT_TIMEOUT_S, until
from tests.warm_python import Popen

__all__ = ["runs_dir"]


@pytest.fixture
def running_machine(machine: Machine, postgres: Postgres) -> Machine:
    machine.environ["FUNKER_STORE"] = postgres.database()
    machine.backend = Local(machine.environ)
    machine.up()
    return machine


@pytest.fixture
def second_job_service(running_machine: Machine) -> Iterator[subprocess.Popen[bytes]]:
    """A second job service beside the controller's own."""
    processes = controller_processes(
        StateDirectory.of(running_machine.environ), running_machine.environ
    )
    (jobs,) = (process for process in processes if process.name == "jobs")
    process = Popen([sys.executable, "-m", "funker.jobs"], env=jobs._environment)
    yield process
    process.kill()
    process.wait()


def test_each_job_runs_once_and_delivers_its_result_while_job_services_are_killed(
    running_machine: Machine, runs_dir: Path, second_job_service: subprocess.Popen[bytes]
) -> None:
    note = funker.function("note")
    results: dict[int, object] = {}

    def submit(first: int) -> None:
        for n in range(first, first + 25):
            job = note.later(idempotency_key=str(n)).submit(runs_dir=str(runs_dir), n=n, sleep=0.05)
            results[n] = job.result(WAIT_TIMEOUT_S)
            if n in (10, 60):
                kill_job_service(running_machine)

    threads = [threading.Thread(target=submit, args=(first,)) for first in (0, 25, 50, 75)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(WAIT_TIMEOUT_S)
    assert results == {n: n for n in range(100)}
    assert all(count == 1 for count in run_counts(runs_dir).values()), run_counts(runs_dir)
    assert second_job_service.poll() is None
    store = Store(running_machine.environ["FUNKER_STORE"])
    with store.transaction() as connection:
        owners = connection.exec_driver_sql("SELECT count(DISTINCT owner) FROM jobs").scalar()
    store.close()
    assert owners is not None
    assert owners > 1


@pytest.mark.usefixtures("second_job_service")
def test_a_database_outage_longer_than_a_claim_neither_loses_nor_repeats_a_job(
    running_machine: Machine, runs_dir: Path, postgres: Postgres
) -> None:
    note = funker.function("note")
    jobs = [note.submit(runs_dir=str(runs_dir), n=n, sleep=CLAIM_TTL_S + 4) for n in range(3)]
    until(lambda: len(run_counts(runs_dir)) == 3, "their runs")
    jobs += [note.later(delay=1).submit(runs_dir=str(runs_dir), n=n) for n in range(3, 30)]
    postgres.stop("immediate")
    try:
        with pytest.raises(funker.QueueFull, match="no connection to the jobs' store"):
            note.submit(runs_dir=str(runs_dir), n=30)
        assert running_machine.call("note", runs_dir=str(runs_dir), n=31) == 31
        time.sleep(CLAIM_TTL_S + 1)
    finally:
        postgres.start()
    assert [job.result(WAIT_TIMEOUT_S) for job in jobs] == [*range(30)]
    assert run_counts(runs_dir) == {str(n): 1 for n in (*range(30), 31)}


def test_no_job_runs_twice_if_routers_restart_during_a_database_outage(
    running_machine: Machine, runs_dir: Path, postgres: Postgres
) -> None:
    note = funker.function("note")
    # Behind other jobs, a job would wait in the store. Behind calls, it waits in the router.
    with ThreadPoolExecutor(4) as threads:
        for n in range(4):  # one for each slot
            threads.submit(note, runs_dir=str(runs_dir), n=n, sleep=6.0)
        until(lambda: len(run_counts(runs_dir)) == 4, "their runs")
        job = note.submit(runs_dir=str(runs_dir), n=4)
        until(lambda: job.status()["state"] == "running", "its call, which waits in the router")
        postgres.stop("immediate")
        try:
            kill(running_machine.status()["children"]["router"])
            for n in (5, 6):  # by then the next router accepts the job
                assert running_machine.call("note", runs_dir=str(runs_dir), n=n, sleep=0.5) == n
            running_machine.kill_all()
        finally:
            postgres.start()
        running_machine.up()
    assert job.result(WAIT_TIMEOUT_S) == 4
    assert run_counts(runs_dir)["4"] == 1
