"""What operators and older clients can do with jobs that have failed or wait."""

from __future__ import annotations

import json
import os
import pty
import subprocess
import sys

import pytest

from tests import releases
from tests.integration.local.conftest import TemporaryMachine
from tests.waiting import WAIT_TIMEOUT_S, until

TRANSFER = """
import time, funker

def deposit(bank):
    if bank == "down":
        raise OSError("the bank is down")
    time.sleep(30)

def handle(bank=""):
    if not bank:
        return funker.wait_for("approved", within="1h")
    if bank == "busy":
        return funker.Response("try later", status=503)
    try:
        timeout = 0.1 if bank == "slow" else None
        return funker.step(funker.Step("deposit", timeout=timeout), deposit, bank)
    except funker.StepFailed as error:
        if not error.may_have_run:
            funker.step("refund", int)
        raise
"""


@pytest.fixture(scope="module")
def machine():
    with TemporaryMachine() as machine:
        machine.up()
        machine.deploy(TRANSFER, "transfer", isolation="process")
        yield machine


def submit(machine, *words):
    return machine.funker.ok("submit", *words).stdout.strip()


def step_states(machine, job):
    steps = json.loads(machine.funker.ok("jobs", "steps", job, "--json").stdout)
    return {step["name"]: step["state"] for step in steps}


def waiting_job(machine, function):
    job = submit(machine, function)
    until(lambda: "waits for approved" in machine.funker.ok("jobs", "inspect", job).stdout)
    return job


def test_a_step_that_timed_out_is_neither_compensated_nor_repeated_in_bulk(machine):
    funker = machine.funker
    machine.deploy(TRANSFER, "pay", isolation="process")
    slow, down = (submit(machine, "pay", f"bank={bank}") for bank in ("slow", "down"))
    assert [funker("jobs", "result", job).code for job in (slow, down)] == [1, 1]
    assert step_states(machine, slow) == {"deposit": "dead"}
    assert step_states(machine, down) == {"deposit": "dead", "refund": "done"}

    retried = funker.ok("jobs", "retry", "--function", "pay")
    assert (retried.stdout, "they may have run: 1." in retried.stderr) == ("1\n", True)
    group = funker.ok("call", "funker.jobs", "do=retry", f'ids=["{slow}"]', "bulk=true")
    assert json.loads(group.stdout) == {"retried": 0, "may_have_run": 1}

    refused = funker("jobs", "signal", slow, "deposit", "receipt")
    assert (refused.code, "funker jobs record" in refused.stderr) == (2, True)
    assert "hasn't begun a step" in funker("jobs", "record", slow, "deposti", "receipt").stderr
    assert step_states(machine, slow) == {"deposit": "dead"}
    funker.ok("jobs", "record", slow, "deposit", "receipt")
    funker.ok("jobs", "retry", slow)
    assert funker.ok("jobs", "result", slow).stdout.strip() == "receipt"


@pytest.mark.parametrize("words", [("approve", "true"), ("approved", "False")])
def test_a_doubtful_signal_is_not_sent_if_the_operator_declines(machine, words):
    job = waiting_job(machine, "transfer")
    keyboard, terminal = pty.openpty()
    with open(keyboard, "rb", buffering=0) as screen, open(terminal, "rb"):
        os.write(keyboard, b"n\n")
        command = [sys.executable, "-m", "funker.cli.main", "jobs", "signal", job, *words]
        code = subprocess.call(
            command, env=machine.environ, stdin=terminal, stderr=terminal, timeout=WAIT_TIMEOUT_S
        )
        assert (code, b"anyway? [y/N]" in screen.read(4096)) == (2, True)
    assert step_states(machine, job) == {"approved": "waiting"}


def test_a_signal_for_a_removed_function_says_how_the_job_goes_on(machine):
    funker = machine.funker
    machine.deploy(TRANSFER, "gone", isolation="process")
    job = waiting_job(machine, "gone")
    funker.ok("rm", "-y", "gone")
    assert "gone has been removed" in funker.ok("jobs", "signal", job, "approved", "7").stderr
    assert "function_not_found" in funker("jobs", "result", job).stderr
    machine.deploy(TRANSFER, "gone", isolation="process")
    funker.ok("jobs", "retry", job)
    assert funker.ok("jobs", "result", job).stdout == "7\n"


def test_a_job_that_responded_with_5xx_has_failed_for_a_released_client_too(machine, tmp_path):
    job = submit(machine, "transfer", "bank=busy")
    current = machine.funker("jobs", "result", job)
    assert (current.code, current.stdout.strip()) == (1, "try later")
    assert json.loads(machine.funker.ok("jobs", "inspect", job).stdout)["state"] == "dead"
    source = releases.unpacked(releases.RELEASES["0.3.0"], tmp_path)
    with pytest.raises(RuntimeError, match="responded with status 503"):
        releases.funker(source, machine.environ, "jobs", "result", job)
