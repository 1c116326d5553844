"""`funker ls` and the metrics report stalled components and work, but not a mere restart."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from funker.admin import dashboard_api
from funker.client.builtin_request import BuiltinRequest
from funker.client.call_encoding import decode_result
from funker.client.jobs import build_jobs_call
from funker.jobs.queue.scheduling.selection import RESERVED_BYTES
from funker.spec import Triggers
from tests.integration.jobs.test_store_faults import full_disk
from tests.integration.local.conftest import Machine, TemporaryMachine, kill
from tests.ports import free_port
from tests.waiting import until

ADD = "def handle(data=''): return 1"
#: Calls another function, which calls this function.
CALLS = """
import time, funker
def handle(n):
    time.sleep(0.5)
    return funker.call(%r, n=n - 1) if n else 0
"""
WAITS_FOR_FILE = """
import os, time
def handle(data):
    while not os.path.exists(%r):
        time.sleep(0.2)
"""
#: Bytes of a job.
LARGE = 15 * 1024 * 1024


class Monitor(NamedTuple):
    machine: Machine
    port: int
    token: str

    def ls(self) -> str:
        """The table and the warnings of `funker ls`."""
        done = self.machine.funker.ok("ls", "--backend", "local")
        return done.stdout + done.stderr

    def metrics(self, name: str = "funker_problem") -> str:
        headers = {"authorization": f"Bearer {self.token}"}
        address = f"http://127.0.0.1:{self.port}/metrics"
        with urlopen(Request(address, headers=headers)) as response:
            text: str = response.read().decode()
        return "".join(line for line in text.splitlines(True) if line.startswith(name + "{"))


@pytest.fixture(scope="module")
def monitor() -> Iterator[Monitor]:
    with TemporaryMachine() as machine:
        port = free_port()
        machine.backend.up({"FUNKER_HTTP": str(port)})
        key = machine.funker.ok("keys", "create", "prometheus", "--call", "*", "--json").json
        yield Monitor(machine, port, key["token"])


def test_a_full_disk_is_reported(monitor: Monitor) -> None:
    machine = monitor.machine
    machine.deploy(ADD, isolation="process")
    with full_disk(machine):
        until(lambda: "jobs aren't stored, and don't run: " in monitor.ls(), "the warning")
        metrics = monitor.metrics()
        assert 'kind="store"' in metrics
        assert "jobs aren't stored, and don't run: " in metrics
        (item,) = machine.funker.ok("ls", "--json").json
        assert [condition["kind"] for condition in item["controller"]] == ["store"]
    until(lambda: "jobs aren't stored" not in monitor.ls(), "the end")
    assert monitor.metrics() == ""


def test_a_nearly_full_disk_is_reported_until_there_is_clearly_more_space(tmp_path: Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root may mount")
    message = "the disk of the job store is nearly full"
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=50m", "tmpfs", tmp_path], check=True)
    try:
        with TemporaryMachine() as machine:
            port = free_port()
            machine.backend.up({"FUNKER_HTTP": str(port), "FUNKER_STORE": f"{tmp_path}/jobs.db"})
            key = machine.funker.ok("keys", "create", "prometheus", "--call", "*", "--json").json
            monitor = Monitor(machine, port, key["token"])
            assert message not in monitor.ls()
            (tmp_path / "filler").write_bytes(bytes(46 * 2**20))
            until(lambda: message in monitor.ls(), "the warning")
            assert f'kind="disk",says="{message}"' in monitor.metrics()
            headers = {"authorization": f"Bearer {monitor.token}"}
            dashboard = Request(f"http://127.0.0.1:{port}/page/controller", headers=headers)
            with urlopen(dashboard) as response:
                assert [condition["says"] for condition in json.load(response)] == [message]
            (tmp_path / "filler").unlink()
            until(lambda: message not in monitor.ls(), "the end")
    finally:
        subprocess.run(["umount", "--lazy", tmp_path], check=True)


def test_the_schedule_of_a_stopped_function_is_reported(monitor: Monitor) -> None:
    machine = monitor.machine
    machine.deploy(ADD, isolation="process", triggers=Triggers(schedule="@every 2s"))
    machine.funker.ok("scale", "add=0")
    message = "Can't run its schedule: add is stopped"
    until(lambda: message in monitor.ls(), "the warning")
    assert "`funker scale add=1` starts it" in monitor.ls()
    assert f'function="add",kind="schedule",says="{message}"' in monitor.metrics()
    machine.funker.ok("scale", "add=1")
    until(lambda: message not in monitor.ls(), "the end")


def test_jobs_that_are_due_and_don_t_start_are_reported(monitor, request, tmp_path):
    """Running jobs take all the memory that one function's jobs may have."""
    machine = monitor.machine
    end = tmp_path / "end"
    code = WAITS_FOR_FILE % str(end)
    # With the default timeout, the first job can end before the last one has waited long enough.
    machine.deploy(code, "slow", isolation="none", slots=16, replicas=1, timeout=600)
    request.addfinalizer(lambda: machine.backend.remove("slow"))
    request.addfinalizer(end.touch)  # runs first, because the removal waits for running jobs
    fields = BuiltinRequest("funker.jobs", "submit", function="slow", value={"data": "x" * LARGE})
    with machine.backend.transport() as transport:
        ids = [
            decode_result(transport.run(build_jobs_call(fields)))["id"]
            for _ in range(RESERVED_BYTES // LARGE + 1)
        ]
    message = "Due jobs don't start, because 8 others run or wait"
    until(lambda: message in monitor.ls(), "the warning")
    assert f'function="slow",kind="due",says="{message}"' in monitor.metrics()
    machine.funker.ok("jobs", "cancel", ids[-1])
    until(lambda: message not in monitor.ls(), "the end")


def test_a_failed_run_is_in_the_metrics_until_its_job_is_removed(monitor: Monitor) -> None:
    machine = monitor.machine
    code = "def handle(): raise OSError('no room')"
    machine.deploy(code, "nightly", isolation="process", triggers=Triggers(schedule="@daily"))
    series = 'funker_failed_jobs{function="nightly"}'
    until(lambda: f"{series} 0.0" in monitor.metrics("funker_failed_jobs"), "the series")
    job = machine.funker.ok("jobs", "run", "nightly").stdout.strip()
    until(lambda: f"{series} 1.0" in monitor.metrics("funker_failed_jobs"), "the failure")

    other = machine.funker.ok("keys", "create", "other", "--call", "other", "--json").json
    with machine.backend.controller() as router:
        request = dashboard_api.failed_jobs()
        assert [*request.result(router.run(request.call()))["failed"]] == ["nightly"]
    response = until(lambda: page_for(monitor.port, other["token"], "failed_jobs"), "the key")
    assert response == {"failed": {}, "unauthorized": {}}

    machine.funker.ok("jobs", "rm", job)
    assert f"{series} 0.0" in monitor.metrics("funker_failed_jobs")
    machine.backend.remove("nightly")


def page_for(port: int, token: str, do: str) -> object:
    """Return the counts that a token may see, or None while the router doesn't know it."""
    headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
    address = f"http://127.0.0.1:{port}/function/funker.page"
    try:
        with urlopen(Request(address, json.dumps({"do": do}).encode(), headers)) as response:
            return json.load(response)
    except HTTPError as error:
        error.close()
        if error.code not in (401, 403):
            raise
        return None


def test_a_backlog_is_counted_for_those_who_may_see_it_and_is_never_guessed(monitor):
    def gauges(viewer=monitor):
        lines = viewer.metrics("funker_waiting_jobs").splitlines()
        return {line.split('"')[3]: float(line.split()[1]) for line in lines if "import" in line}

    def listed():
        items = machine.funker.ok("ls", "--json").json
        return next(item["waiting_jobs"] for item in items if item["name"] == "import")

    machine = monitor.machine
    machine.deploy(ADD, "import", isolation="none", replicas=0)
    for count, options in ((1000, {}), (200, {}), (5, {"share": "acme"}), (7, {"delay": 3600})):
        machine.call(
            "funker.jobs", do="submit_many", jobs=[{"function": "import"} | options] * count
        )
    expected = {"due": 1202, "held": 3, "throttled": 0, "delayed": 7, "suspended": 0}
    until(lambda: gauges() == expected, "the gauges")
    until(lambda: "1202 jobs wait (oldest: " in monitor.ls(), "the status")
    assert listed().items() >= expected.items()
    ages = monitor.metrics("funker_oldest_job_age_seconds")
    assert float(ages.partition('{function="import",state="due"}')[2].split()[0]) >= 1

    token = machine.funker.ok("keys", "create", "ann", "--call", "add", "--json").json["token"]
    until(lambda: page_for(monitor.port, token, "waiting_jobs") == {}, "the key")
    assert gauges(monitor._replace(token=token)) == {}

    job_service = machine.status()["children"]["jobs"]
    os.kill(job_service, signal.SIGSTOP)
    try:
        assert gauges() == {}
        assert listed() is None
    finally:
        os.kill(job_service, signal.SIGCONT)
    machine.funker.ok("jobs", "cancel", "--function", "import", "-y")
    until(lambda: gauges() == dict.fromkeys(expected, 0), "the end")
    machine.backend.remove("import")


def test_a_deadlock_between_functions_is_reported(monitor: Monitor) -> None:
    machine = monitor.machine
    for name, other in (("order", "price"), ("price", "order")):
        machine.deploy(CALLS % other, name, isolation="process")
        machine.until_free(name)
    waits = [machine.call_in_background(name, n=2) for name in ("order", "price")]
    message = "order and price wait for each other (deadlock)"
    until(lambda: message in monitor.ls(), "the warning")
    assert "more replicas only postpone that" in monitor.ls()
    assert f'function="order",kind="circle",says="{message}"' in monitor.metrics()
    for wait in waits:
        wait()
    for name in ("order", "price"):
        machine.backend.remove(name)


def test_an_unresponsive_job_service_is_reported_but_a_restarted_one_is_not(
    monitor: Monitor,
) -> None:
    machine = monitor.machine
    kill(killed := machine.controller()["jobs"])
    until(lambda: machine.controller()["jobs"] not in (None, killed), "the next process")
    assert "jobs" not in monitor.ls()
    jobs = machine.controller()["jobs"]
    os.kill(jobs, signal.SIGSTOP)
    try:
        message = "the job service isn't responding, so jobs and schedules don't run"
        until(lambda: message in monitor.metrics(), "the warning")
        assert message in monitor.ls()
    finally:
        os.kill(jobs, signal.SIGCONT)
    until(lambda: monitor.metrics() == "", "the end")


def test_a_job_service_that_cannot_start_is_reported(monitor: Monitor) -> None:
    machine = monitor.machine
    # Also the write-ahead log, from which SQLite would restore the file's first page.
    for file in machine.state.jobs.parent.glob(f"{machine.state.jobs.name}*"):
        file.unlink()
    machine.state.jobs.write_bytes(b"no database" * 1000)
    kill(machine.controller()["jobs"])
    message = "the job service can't start: "
    until(lambda: message in monitor.metrics(), "the warning")
    assert message in monitor.ls()
    machine.state.jobs.unlink()
    until(lambda: "is missing or empty" in monitor.metrics(), "the next warning")
    machine.funker.ok("up", "--new-jobs")
    until(lambda: monitor.metrics() == "", "the end")
