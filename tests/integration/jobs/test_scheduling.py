"""Fairness, priorities and scaling for jobs, with real processes."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import funker
from funker.spec import CallPolicy, ScalePolicy
from tests.integration.jobs.test_jobs import kill_job_service
from tests.integration.local.conftest import kill
from tests.waiting import WAIT_TIMEOUT_S, until

#: Records its start, and then waits until its gate exists.
GATED = """
import os, time
def handle(runs_dir, label, gate=""):
    with open(os.path.join(runs_dir, "starts"), "a") as file:
        print(label, file=file)
    while not os.path.exists(os.path.join(runs_dir, gate)):
        time.sleep(0.05)
"""


@pytest.fixture
def runs_dir(running_machine, monkeypatch, tmp_path):
    monkeypatch.setenv("FUNKER_STATE_DIR", str(running_machine.root))
    monkeypatch.setenv("FUNKER_ROUTER", running_machine.state.router_endpoint)
    (tmp_path / "starts").touch()
    return tmp_path


def starts(runs_dir):
    return (runs_dir / "starts").read_text().split()


def submit(runs_dir, function, label, gate="", **options):
    return (
        funker.function(function)
        .later(**options)
        .submit(runs_dir=str(runs_dir), label=label, gate=gate)
    )


def test_backlogs_delay_neither_an_idle_function_nor_a_higher_priority(running_machine, runs_dir):
    backlogs = 8  # enough to reveal a limit on open jobs that all functions share
    names = [f"import{number}" for number in range(backlogs)]
    for name in (*names, "mail"):
        running_machine.deploy(GATED, name, isolation="none", replicas=1, timeout=600)
    for name in names:
        for _ in range(70):
            submit(runs_dir, name, name, gate=name)
    until(lambda: len(starts(runs_dir)) == backlogs, "one job of each function")
    assert funker.call("funker.jobs", do="count")["running"] == backlogs
    submit(runs_dir, "mail", "mail").result(timeout=WAIT_TIMEOUT_S)

    urgent = submit(runs_dir, "import0", "urgent", priority=1)
    kill_job_service(running_machine)
    kill(running_machine.status()["children"]["router"])
    (runs_dir / "import0").touch()
    until(lambda: starts(runs_dir).count("import0") == 70, "the rest of the backlog")
    assert starts(runs_dir)[backlogs : backlogs + 2] == ["mail", "urgent"]
    assert urgent.status()["attempt"] == 1
    for name in names:
        (runs_dir / name).touch()


def test_a_backlog_scales_a_function_from_zero_and_fills_its_slots(running_machine, runs_dir):
    scale = ScalePolicy(min=0, max=2, idle=1)
    running_machine.deploy(GATED, "wide", isolation="none", slots=40, scale=scale, timeout=600)
    until(lambda: running_machine.backend.find("wide").wanted == 0, "scale to zero")
    jobs = [submit(runs_dir, "wide", "bulk", gate="open") for _ in range(90)]
    until(lambda: len(starts(runs_dir)) == 80, "a job in each slot")
    assert funker.call("funker.jobs", do="count", function="wide")["running"] == 80
    (runs_dir / "open").touch()
    for job in jobs:
        job.result(timeout=WAIT_TIMEOUT_S)
    assert len(starts(runs_dir)) == 90


def test_debouncing_cancels_a_job_that_waits_for_its_turn_at_the_router(running_machine, runs_dir):
    running_machine.deploy(GATED, "index", isolation="none", replicas=1, slots=1)
    with ThreadPoolExecutor() as threads:
        threads.submit(funker.call, "index", runs_dir=str(runs_dir), label="call", gate="open")
        try:
            until(lambda: starts(runs_dir), "the blocking call")
            first = submit(runs_dir, "index", "first", debounce="page")
            until(lambda: first.status()["state"] == "running", "the job's call")
            (call,) = funker.call("funker.jobs", do="inspect", id=first.id)["calls"]
            with running_machine.backend.controller() as router:
                until(lambda: router.query("call", id=call["id"]), "the call in the queue")
            second = submit(runs_dir, "index", "second", debounce="page")
            until(lambda: first.status()["state"] == "cancelled", "the cancellation")
        finally:
            (runs_dir / "open").touch()
    second.result(timeout=WAIT_TIMEOUT_S)
    assert starts(runs_dir) == ["call", "second"]


#: The job "old" fails once its gate exists.
OLD_FAILS = (
    GATED
    + """    if label == "old":
        raise ConnectionError("the database is down")
"""
)


@pytest.mark.parametrize("retried_by", ["job", "function"])
def test_a_debounced_job_that_fails_is_not_retried_after_its_successor(
    running_machine, runs_dir, retried_by
):
    policy = CallPolicy(retries=20, idempotent=True) if retried_by == "function" else CallPolicy()
    options = {"retries": 20} if retried_by == "job" else {}
    running_machine.deploy(OLD_FAILS, "save", isolation="none", replicas=1, slots=2, calls=policy)
    old = submit(runs_dir, "save", "old", gate="open", debounce="customer", **options)
    until(lambda: starts(runs_dir), "the older job")
    submit(runs_dir, "save", "new", debounce="customer").result(timeout=WAIT_TIMEOUT_S)
    assert old.status()["state"] == "running"
    (runs_dir / "open").touch()
    with pytest.raises(funker.Cancelled):
        old.result(timeout=WAIT_TIMEOUT_S)
    assert starts(runs_dir) == ["old", "new"]
