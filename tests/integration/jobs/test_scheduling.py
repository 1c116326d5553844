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


#: The first write of the job "old" waits for its gate, and fails. Its retry succeeds.
SAVES = """
import contextvars, os, threading, time, funker

def record(runs_dir, text):
    with open(os.path.join(runs_dir, "starts"), "a") as file:
        print(text, file=file)

def write(runs_dir, label):
    if label == "old" and not os.path.exists(os.path.join(runs_dir, "open")):
        record(runs_dir, "failing")
        while not os.path.exists(os.path.join(runs_dir, "open")):
            time.sleep(0.05)
        raise ConnectionError("the database is down")
    record(runs_dir, label)

def handle(runs_dir, label, shape="plain"):
    step = funker.Step("write", retries=1, backoff=1)
    if shape == "plain":
        write(runs_dir, label)
    elif shape == "resumed":
        funker.sleep(0.1)
        write(runs_dir, label)
    elif shape == "halfway":
        funker.step("charge", int)
        funker.step(step, write, runs_dir, label)
    elif shape == "parallel":
        has_written = threading.Event()
        other_step = (funker.step, "other", has_written.wait)
        branch = threading.Thread(target=contextvars.copy_context().run, args=other_step)
        branch.start()
        funker.step(step, write, runs_dir, label)
        has_written.set()
        branch.join()
"""


@pytest.mark.parametrize(
    ("shape", "retried_by", "restarts_router"),
    [
        pytest.param("plain", "job", False, id="job"),
        pytest.param("plain", "function", True, id="function after a router restart"),
        pytest.param("resumed", "function", False, id="function of a resumed workflow"),
        pytest.param("parallel", "step", False, id="step beside a running branch"),
        pytest.param("halfway", "step", False, id="step after a completed step"),
    ],
)
def test_the_retry_of_a_debounced_job_does_not_overwrite_its_successor(
    running_machine, runs_dir, shape, retried_by, restarts_router
):
    policy = CallPolicy(retries=1, idempotent=True) if retried_by == "function" else CallPolicy()
    running_machine.deploy(SAVES, "save", isolation="none", replicas=1, slots=2, calls=policy)
    options = {"retries": 1} if retried_by == "job" else {}
    save = funker.function("save").later(debounce="customer", **options)
    old = save.submit(runs_dir=str(runs_dir), label="old", shape=shape)
    until(lambda: starts(runs_dir), "the older job")
    new = save.submit(runs_dir=str(runs_dir), label="new")
    until(lambda: new.status()["says"] or "new" in starts(runs_dir), "the newer job's turn")
    if restarts_router:
        kill(running_machine.status()["children"]["router"])
    (runs_dir / "open").touch()
    new.result(timeout=WAIT_TIMEOUT_S)
    until(lambda: old.status()["ended_at"], "the end of the older job")
    if retried_by == "job":
        assert (old.status()["state"], starts(runs_dir)) == ("cancelled", ["failing", "new"])
    else:
        assert (old.status()["state"], starts(runs_dir)) == ("done", ["failing", "old", "new"])
