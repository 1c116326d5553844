"""The options that act on a waiting job, in each state in which a job can wait.

tests/unit/jobs/queue/scheduling/test_expiry.py has the same table for priorities.
"""

import itertools
from collections.abc import Callable
from typing import NamedTuple

import pytest

import funker
from tests.integration.local.conftest import TemporaryMachine
from tests.waiting import WAIT_TIMEOUT_S, until

HANDLER = """
import time, funker

def handle(do="", **_):
    if do == "block":
        time.sleep(600)
    elif do == "fail":
        raise ValueError("on purpose")
    elif do == "step":
        funker.step(funker.Step("flaky", retries=9, backoff="9d"), int, "x")
    elif do == "sleep":
        funker.sleep("1d")
    elif do == "signal":
        funker.wait_for("paid", within="1d")
    elif do == "child":
        funker.start_child("later", funker.function("work").later(delay="1d")).result()
"""
#: Returns the state of the job whose callback it is.
CALLBACK = "def handle(id, state, **_):\n    return [id, state]"
#: Long enough for a job to reach its state.
DEADLINE_S = 4


class Wait(NamedTuple):
    function: str = "work"
    do: str = ""
    options: tuple = ()
    #: Whether the job has had a call, and has reached the state.
    is_reached: Callable[[dict], bool] | None = None


def has_had_a_call(status):
    return status["state"] == "waiting" and status["attempt"] > 1


WAITS = {
    "delay": Wait(options=(("delay", "1d"),)),
    "free slot": Wait(function="busy"),
    "stopped function": Wait(function="stopped"),
    "concurrency key": Wait(options=(("concurrency_key", "taken"), ("concurrency_limit", 1))),
    "retry": Wait(do="fail", options=(("retries", 999),), is_reached=has_had_a_call),
    **{
        name: Wait(do=name, is_reached=has_had_a_call)
        for name in ("step", "sleep", "signal", "child")
    },
}
_numbers = itertools.count()
waits = pytest.mark.parametrize("wait", WAITS)


def connect(machine, patch):
    patch.setenv("FUNKER_STATE_DIR", str(machine.root))
    patch.setenv("FUNKER_ROUTER", machine.state.router_endpoint)


@pytest.fixture(scope="module")
def controller():
    with TemporaryMachine() as machine:
        machine.up()
        for name, replicas, slots in (("work", 1, 8), ("busy", 1, 1), ("stopped", 0, 1)):
            machine.deploy(
                HANDLER, name, isolation="none", replicas=replicas, slots=slots, timeout=600
            )
        machine.deploy(CALLBACK, "note", isolation="none")
        with pytest.MonkeyPatch.context() as patch:
            connect(machine, patch)
            blockers = [
                funker.submit("busy", do="block"),
                funker.function("work").later(concurrency_key="taken").submit(do="block"),
            ]
            until(lambda: all(job.status()["started_at"] for job in blockers), "the blockers")
        yield machine
        for job in blockers:
            machine.call("funker.jobs", do="cancel", id=job.id)


@pytest.fixture(autouse=True)
def _connected(controller, monkeypatch):
    connect(controller, monkeypatch)


def submit(wait, deadline=None, **options):
    name, do, own_options, _ = WAITS[wait]
    function = funker.function(name, deadline=deadline)
    return function.later(**dict(own_options), **options).submit(do=do)


def waiting(wait, **options):
    job = submit(wait, **options)
    if is_reached := WAITS[wait].is_reached:
        until(lambda: is_reached(job.status()), f"the wait for the {wait}")
    return job


def callbacks():
    jobs = funker.call("funker.jobs", do="ls", function="note", limit=1000)
    return dict(funker.Job(job["id"]).result(timeout=WAIT_TIMEOUT_S) for job in jobs)


def test_a_job_ends_at_its_deadline_and_has_its_callback():
    undelayed = [wait for wait in WAITS if wait != "delay"]  # a deadline within a delay is refused
    jobs = {wait: submit(wait, deadline=DEADLINE_S, callback="note") for wait in undelayed}
    for wait, job in jobs.items():
        # A job whose retry would come too late ends with its own error.
        with pytest.raises(funker.CallError if wait == "retry" else funker.DeadlineExceeded):
            job.result(timeout=WAIT_TIMEOUT_S)
        assert job.status()["state"] == "dead", wait
        assert WAITS[wait].is_reached or not job.status()["started_at"], wait
    expected = {job.id: "dead" for job in jobs.values()}
    until(lambda: callbacks().items() >= expected.items(), "the callbacks")


@waits
def test_a_cancelled_job_has_its_callback(wait):
    job = waiting(wait, callback="note")
    assert job.cancel()["state"] == "cancelled"
    until(lambda: callbacks().get(job.id) == "cancelled", "the callback")


@waits
def test_an_idempotency_key_finds_the_job(wait):
    key = f"key-{next(_numbers)}"
    job = waiting(wait, idempotency_key=key)
    assert submit(wait, idempotency_key=key).id == job.id
    job.cancel()


@waits
def test_debouncing_replaces_a_job_that_waits_for_its_start_or_a_retry(wait):
    text = f"text-{next(_numbers)}"
    first = waiting(wait, debounce=text)
    second = submit(wait, debounce=text)
    if wait in ("sleep", "signal", "child"):
        assert first.status()["state"] == "waiting"
    else:  # a retry may be running right now
        with pytest.raises(funker.Cancelled):
            first.result(timeout=WAIT_TIMEOUT_S)
    for job in (first, second):
        job.cancel()


@pytest.mark.parametrize("wait", ["delay", "step", "sleep", "signal", "child"])
def test_a_job_that_is_not_due_leaves_its_concurrency_key_to_others(wait):
    options = {"concurrency_key": f"customer-{next(_numbers)}", "concurrency_limit": 1}
    job = waiting(wait, **options)
    assert funker.function("work").later(**options).submit().result(timeout=WAIT_TIMEOUT_S) is None
    assert job.cancel()["state"] == "cancelled"
