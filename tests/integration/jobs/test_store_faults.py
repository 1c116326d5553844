"""Jobs during disk failures of the job store."""

from __future__ import annotations

import contextlib
import json
import os
import resource
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import funker
from funker.backends.local.install.controller_process import controller_processes
from funker.client import jobs_api
from funker.client.jobs import send_jobs_request
from funker.jobs.queue.store import NewJob, Store
from tests.integration.jobs.test_jobs import kill_job_service, run_counts, runs_dir
from tests.integration.local.conftest import Machine
from tests.waiting import WAIT_TIMEOUT_S, until

__all__ = ["runs_dir"]


@contextlib.contextmanager
def full_disk(machine: Machine) -> Iterator[None]:
    """The job service can't extend or create files."""
    pid = machine.status()["children"]["jobs"]
    _, hard_limit = resource.prlimit(pid, resource.RLIMIT_FSIZE)
    before = resource.prlimit(pid, resource.RLIMIT_FSIZE, (1, hard_limit))
    try:
        yield
    finally:
        resource.prlimit(pid, resource.RLIMIT_FSIZE, before)


@contextlib.contextmanager
def read_only(file: Path) -> Iterator[None]:
    """Make the file read-only, even for root."""
    if os.geteuid() != 0:
        pytest.skip("only root may mount")
    subprocess.run(["mount", "--bind", file, file], check=True)
    try:
        subprocess.run(["mount", "-o", "remount,bind,ro", file], check=True)
        yield
    finally:
        subprocess.run(["umount", "--lazy", file], check=True)


#: Leaves a process only one writable directory, like a read-only container.
ONLY_WRITABLE = """
mount --bind "$0" "$0"
for each in /tmp /var/tmp /usr/tmp; do
    if [ -d "$each" ]; then
        mount --rbind "$each" "$each"
        mount -o remount,bind,ro "$each"
    fi
done
cd /tmp
exec "$@"
"""


def test_many_jobs_due_at_once_need_no_directory_but_the_store_s(
    running_machine: Machine, tmp_path: Path
) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root may mount")
    store_dir = tmp_path / "the store's"
    store_dir.mkdir()
    store = Store(str(store_dir / "jobs.db"))
    due_at = time.time() + 0.1
    store.add([NewJob(f"missing{n % 8}", b"x" * 3000, due_at=due_at) for n in range(400)], 0)
    (jobs,) = (
        candidate
        for candidate in controller_processes(running_machine.state, running_machine.environ)
        if candidate.name == "jobs"
    )
    within = ["unshare", "--mount", "sh", "-ec", ONLY_WRITABLE, str(store_dir)]
    process = subprocess.Popen(
        [*within, sys.executable, "-m", "funker.jobs"],
        env={**jobs._environment, "FUNKER_STORE": str(store_dir / "jobs.db")},
    )
    try:
        until(lambda: store.count()["waiting"] == 0, "the start of all jobs")
    finally:
        process.kill()
        process.wait()
        store.close()


def test_a_full_disk_refuses_new_jobs_and_loses_none(
    running_machine: Machine, runs_dir: Path
) -> None:
    note = funker.function("note")
    running = note.submit(runs_dir=str(runs_dir), n=1, sleep=3.0)
    later = note.later(delay=2).submit(runs_dir=str(runs_dir), n=2)
    until(lambda: "1" in run_counts(runs_dir), "its run")

    with full_disk(running_machine):
        with pytest.raises(funker.QueueFull, match="the jobs' store is not available"):
            note.submit(runs_dir=str(runs_dir), n=3)
        assert running_machine.call("note", runs_dir=str(runs_dir), n=4) == 4  # needs no store
        assert running.status()["state"] == "running"
        with pytest.raises(funker.DeadlineExceeded):
            running.result(4.0)  # the result can't be stored

    assert (running.result(WAIT_TIMEOUT_S), later.result(WAIT_TIMEOUT_S)) == (1, 2)
    assert run_counts(runs_dir) == {"1": 1, "2": 1, "4": 1}


def test_submitting_waits_while_the_database_is_read_only(
    running_machine: Machine, runs_dir: Path
) -> None:
    note = funker.function("note")
    before = note.later(delay=3).submit(runs_dir=str(runs_dir), n=1)

    with read_only(running_machine.state.jobs):
        kill_job_service(running_machine)
        with pytest.raises(funker.CallError) as refused:
            send_jobs_request(jobs_api.submit("note", b'{"n": 2}', "application/json"), deadline=3)
        assert refused.value.code in ("deadline_exceeded", "router_unavailable", "queue_full")
        assert running_machine.call("note", runs_dir=str(runs_dir), n=4) == 4

    assert before.result(WAIT_TIMEOUT_S) == 1
    assert note.submit(runs_dir=str(runs_dir), n=3).result(WAIT_TIMEOUT_S) == 3
    assert run_counts(runs_dir) == {"1": 1, "3": 1, "4": 1}


def test_a_torn_write_loses_no_acknowledged_job(running_machine: Machine, runs_dir: Path) -> None:
    note = funker.function("note")
    jobs = [note.later(delay=3).submit(runs_dir=str(runs_dir), n=n) for n in range(20)]
    running_machine.kill_all()
    with Path(f"{running_machine.state.jobs}-wal").open("ab") as log:
        log.write(os.urandom(1000))
    running_machine.up()
    assert [job.result(WAIT_TIMEOUT_S) for job in jobs] == [*range(20)]
    assert run_counts(runs_dir) == {str(n): 1 for n in range(20)}


def test_setting_the_clock_back_delays_no_job(running_machine: Machine, runs_dir: Path) -> None:
    running_machine.down()
    an_hour_later = time.time() + 3600
    store = Store(f"sqlite:///{running_machine.state.jobs}")
    (id,) = store.add(
        [NewJob("note", json.dumps({"runs_dir": str(runs_dir)}).encode())], an_hour_later
    )
    store.close()
    running_machine.up()
    assert funker.Job(id).result(WAIT_TIMEOUT_S) == 0
