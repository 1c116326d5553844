"""JavaScript handlers call, submit, publish and pass files by the same rules as Python's."""

from __future__ import annotations

import hashlib
import random
import shutil
from collections import Counter
from pathlib import Path

import pytest

import funker
from tests.waiting import WAIT_TIMEOUT_S, until

#: Notes each run in a ledger, and fails as often as the ledger has the line `outage`.
CALLEE = """
import os, time, funker

def handle(ledger="", text="", status=200, give=None, file: funker.File = None, wait=0, **_):
    if ledger:
        with open(ledger, "a+") as notes:
            notes.seek(0)
            lines = notes.read().splitlines()
            print(text, file=notes)
        status = 503 if text == "pay" and lines.count("pay") < lines.count("outage") else status
    time.sleep(wait)
    if text == "crash":
        os._exit(1)
    if file:
        return funker.File(file.read_bytes()[::-1], name=f"reversed-{file.name}")
    values = {"text": "12", "bytes": b"\\xff", "long": [2**63], "none": None}
    value = values.get(give, {"text": text})
    return funker.Response(value, status=status, headers={"X-Reason": "test"})
"""
NONE = ("--isolation", "none", "--replicas", "1")


@pytest.fixture(scope="module")
def platform(local_platform):
    callee = local_platform.write(CALLEE, "callee")
    local_platform.funker.ok("deploy", callee, *NONE, "--slots=4", "--subscribe=orders.noted")
    (source := local_platform.sources / "caller").mkdir()
    shutil.copy(Path(__file__).with_name("javascript_caller.mjs"), source / "handler.mjs")
    local_platform.funker.ok("deploy", source, *NONE)
    return local_platform


@pytest.fixture
def ledger(platform, tmp_path):
    (path := tmp_path / "ledger").touch()
    return path


def lines(ledger):
    return Counter(ledger.read_text().splitlines())


def run(as_job=True, /, **arguments):
    if as_job:
        return funker.submit("caller", **arguments).result(WAIT_TIMEOUT_S)
    return funker.call("caller", **arguments)


@pytest.mark.usefixtures("platform")
@pytest.mark.parametrize("as_job", [False, True])
@pytest.mark.parametrize("way", ["call", "submit"])
def test_a_value_arrives_and_a_status_of_400_or_more_is_a_failure(way, as_job):
    values = {"text": "12", "bytes": [255], "long": [str(2**63)], "none": None}
    for give, value in values.items():
        assert run(as_job, do="way", way=way, give=give) == [value]
    for status in (404, 503):
        outcome = run(as_job, do="way", way=way, status=status)
        assert outcome == ["CallError", status, "test", {"text": ""}]


@pytest.mark.parametrize(("status", "runs"), [(404, 1), (429, 2), (503, 2)])
def test_a_step_retries_a_failed_call_unless_the_caller_is_at_fault(ledger, status, runs):
    outcome = run(do="way", way="step", ledger=str(ledger), status=status)
    assert (outcome, lines(ledger)) == (
        ["StepFailed", status, "test", {"text": "step"}],
        {"step": runs},
    )


def test_each_effect_happens_once_and_each_replay_gets_its_result(ledger):
    assert run(do="effects", ledger=str(ledger)) is True
    until(lambda: "publish after" in lines(ledger), "the last event")
    times = {"call": 1, "map": 3, "submit": 1, "publish": 1}
    assert lines(ledger) == {
        f"{way} {when}": times[way] for way in times for when in ("before", "after")
    }


def test_a_call_that_is_under_way_at_the_first_wait_is_recorded(ledger):
    assert (run(do="race", ledger=str(ledger)), lines(ledger)) == ("sleep", {"slow": 1})


@pytest.mark.parametrize(("task", "reserved"), [("pay", 1), ("plain", 2)])
def test_a_retry_of_a_workflow_repeats_only_the_call_that_has_failed(ledger, task, reserved):
    ledger.write_text("outage\n")
    job = funker.function("caller").later(retries=1).submit(do=task, ledger=str(ledger))
    assert (job.result(WAIT_TIMEOUT_S), bool(job.steps())) == ("paid", task == "pay")
    assert lines(ledger) == {"outage": 1, "reserve": reserved, "pay": 2}


def test_a_deploy_replays_recorded_calls_and_refuses_a_new_one_before_them(platform, ledger):
    deploy = ("deploy", platform.sources / "caller")
    job = funker.submit("caller", ledger=str(ledger), do="wait")
    until(lambda: job.status()["awaits"], "the wait")
    assert "warning" not in platform.funker.ok(*deploy, "-e", "VERSION=2").stderr
    refused = platform.funker(*deploy, "-e", "ADDED=1")
    assert (refused.code != 0, "`call callee` at handler.mjs:" in refused.stderr) == (True, True)
    job.signal("approved", 7)
    assert (job.result(WAIT_TIMEOUT_S), lines(ledger)) == (7, {"reserve": 1})


@pytest.mark.usefixtures("platform")
@pytest.mark.parametrize("size", [5, 1024**2, 2_500_000])
def test_files_pass_between_javascript_and_python(size):
    data = random.Random(size).randbytes(size)
    result = run(size == 5, do="files", file=funker.File(data))
    *copies, empty, reversed_file = map(
        funker.File._restore, (*result["copies"], result["reversed"])
    )
    digests = {hashlib.sha256(file.read_bytes()).digest() for file in copies}
    assert (digests, empty.read_bytes()) == ({hashlib.sha256(data).digest()}, b"")
    assert (reversed_file.name, reversed_file.read_bytes() == data[::-1]) == (
        "reversed-copy.bin",
        True,
    )


def test_an_input_that_json_would_change_is_refused_and_a_crash_may_have_run(ledger):
    with pytest.raises(funker.FunctionError, match="JSON can't restore the Map"):
        run(False, do="unsendable")
    assert run(False, do="crash", ledger=str(ledger)) is True
