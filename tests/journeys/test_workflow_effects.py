"""Funker's own effects in workflows, and steps that outlive their handler, on real processes."""

from __future__ import annotations

from collections import Counter

import pytest

import funker
from tests.waiting import until

RESULT_TIMEOUT_S = 90
#: Notes each run in a ledger, and fails as often as the ledger has the line `outage`.
NOTE = """
import funker
def handle(ledger, text):
    with open(ledger, "a+") as file:
        file.seek(0)
        lines = file.read().splitlines()
        print(text, file=file)
    if text == "pay" and lines.count("pay") < lines.count("outage"):
        return funker.Response({"error": "the database is down"}, status=503)
    return len(lines)
"""
ORDER = """
import os, funker

def effects(ledger, when):
    return [
        funker.call("note", ledger=ledger, text=f"call {when}"),
        [*funker.function("note").map([{"ledger": ledger, "text": f"map {when}"}] * 3)],
        funker.submit("note", ledger=ledger, text=f"submit {when}").id,
        funker.publish("orders.noted", {"ledger": ledger, "text": f"publish {when}"}),
    ]

def handle(ledger, do):
    if do == "submit":
        job = funker.function("note").later(delay="1d").submit(ledger=ledger, text="later")
        return funker.wait_for(job.id, within="1d")
    if do == "effects":
        before = effects(ledger, "before")
        first = funker.step("keep", lambda: before)
        funker.sleep(0.1)
        after = effects(ledger, "after")
        second = funker.step("keep again", lambda: after)
        funker.sleep(0.1)
        return [before, after] == [first, second]
    if "ADDED" in os.environ:
        funker.call("note", ledger=ledger, text="added")
    funker.call("note", ledger=ledger, text="reserve")
    if do != "plain":
        funker.step("begin", int)
    if do == "wait":
        return funker.wait_for("approved", within="1d")
    funker.call("note", ledger=ledger, text="pay")
    return "paid"
"""
UNAWAITED = """
import {appendFileSync} from 'node:fs'
import {setTimeout as delay} from 'node:timers/promises'

export default async ({ledger}, {step, sleep}) => {
  const append = (text) => appendFileSync(ledger, `${text}\\n`)
  const note = (text) => step(text, () => delay(100, text).then(append))
  ;['a', 'b'].forEach(async (name) => {
    await note(`${name} first`)
    await note(`${name} second`)
    await sleep('1d', {name})
    await note(`${name} never`)
  })
  return 'returned'
}
"""
INTERRUPTED = """
import os, time
def handle(ledger, how):
    with open(ledger, "a") as file:
        print("charged", file=file)
    time.sleep(60) if how == "timeout" else os._exit(1)
"""
BUYER = """
import funker
def handle(way, **charge):
    funker.step("begin", int)
    if way == "call":
        return funker.call("charge", **charge)
    try:
        if way == "step":
            funker.step(funker.Step("charge", retries=2), funker.call, "charge", **charge)
        else:
            funker.start_child("charge", "charge", **charge).result()
    except funker.StepFailed as error:
        return error.may_have_run
"""
LONG_INTEGERS = """
export default async (_, {step, waitFor, startChild}) => {
  const own = await step('own', () => 1e18)
  const child = await (await startChild('child', 'long-id', {})).result()
  return [typeof own, child, await waitFor('paid', {within: '1h'})]
}
"""
PROCESS = ("--isolation", "process", "--replicas", "1")


@pytest.fixture(scope="module")
def platform(local_platform):
    note = local_platform.write(NOTE, "note")
    options = ("--isolation", "none", "--replicas", "1", "--subscribe", "orders.noted")
    local_platform.funker.ok("deploy", note, *options)
    local_platform.funker.ok("deploy", local_platform.write(ORDER, "order"), *PROCESS)
    return local_platform


@pytest.fixture
def ledger(tmp_path):
    (path := tmp_path / "ledger").touch()
    return path


def lines(ledger):
    return Counter(ledger.read_text().splitlines())


def test_each_effect_happens_once_and_each_replay_gets_its_result(platform, ledger):
    job = funker.submit("order", ledger=str(ledger), do="effects")
    assert job.result(RESULT_TIMEOUT_S) is True

    def is_idle():
        counts = funker.call("funker.jobs", do="count", function="note")
        return not counts["waiting"] + counts["running"]

    until(is_idle, "the submitted jobs")
    times = {"call": 1, "map": 3, "submit": 1, "publish": 1}
    assert lines(ledger) == {
        f"{way} {when}": times[way] for way in times for when in ("before", "after")
    }


def test_a_retry_repeats_only_the_call_that_has_failed(platform, ledger):
    ledger.write_text("outage\noutage\n")
    job = funker.function("order").later(retries=1).submit(ledger=str(ledger), do="pay")
    with pytest.raises(funker.FunctionError, match="503"):
        job.result(RESULT_TIMEOUT_S)
    platform.funker.ok("jobs", "retry", job.id)
    assert job.result(RESULT_TIMEOUT_S) == "paid"
    assert lines(ledger) == {"outage": 2, "reserve": 1, "pay": 3}


@pytest.mark.parametrize("may_call", ["note", "note,funker.jobs"])
def test_a_job_without_steps_has_no_journal(platform, ledger, may_call):
    name = f"plain-{len(may_call)}"
    platform.funker.ok("deploy", platform.sources / "order", name, *PROCESS, "--may-call", may_call)
    ledger.write_text("outage\n")
    job = funker.function(name).later(retries=1).submit(ledger=str(ledger), do="plain")
    assert (job.result(RESULT_TIMEOUT_S), job.steps()) == ("paid", [])
    assert lines(ledger) == {"outage": 1, "reserve": 2, "pay": 2}


def test_a_submitted_job_is_no_child(platform, ledger):
    job = funker.submit("order", ledger=str(ledger), do="submit")
    submitted = funker.Job(until(lambda: job.status()["awaits"], "the wait"))
    assert "cancelled_children" not in job.cancel()
    assert submitted.status()["state"] == "waiting"
    submitted.cancel()


def test_a_deploy_replays_recorded_calls_and_refuses_a_new_one_before_them(platform, ledger):
    deploy = ("deploy", platform.sources / "order", *PROCESS)
    job = funker.submit("order", ledger=str(ledger), do="wait")
    until(lambda: job.status()["awaits"], "the wait")
    assert "warning" not in platform.funker.ok(*deploy, "-e", "VERSION=2").stderr
    refused = platform.funker(*deploy, "-e", "ADDED=1")
    assert (refused.code != 0, "`call note` at handler.py:" in refused.stderr) == (True, True)
    job.signal("approved", 7)
    assert (job.result(RESULT_TIMEOUT_S), lines(ledger)) == (7, {"reserve": 1})


@pytest.mark.parametrize("isolation", ["container", "none"])
def test_javascript_waits_for_the_steps_that_its_handler_has_not(platform, ledger, isolation):
    (source := platform.sources / isolation).mkdir()
    (source / "handler.mjs").write_text(UNAWAITED)
    platform.funker.ok("deploy", source, "--isolation", isolation, "--replicas", "1")
    assert funker.submit(isolation, ledger=str(ledger)).result(RESULT_TIMEOUT_S) == "returned"
    assert lines(ledger) == dict.fromkeys(["a first", "a second", "b first", "b second"], 1)


@pytest.fixture(scope="module")
def buyer(platform, tmp_path_factory):
    options = ("--timeout", "2s", "--writable", tmp_path_factory.getbasetemp())
    platform.funker.ok("deploy", platform.write(INTERRUPTED, "charge"), *PROCESS, *options)
    platform.funker.ok("deploy", platform.write(BUYER, "buyer"), *PROCESS)
    return funker.function("buyer")


@pytest.mark.parametrize("how", ["timeout", "crash"])
@pytest.mark.parametrize("way", ["call", "step", "child"])
def test_an_interrupted_call_may_have_run_and_is_not_repeated(platform, buyer, ledger, way, how):
    job = buyer.submit(ledger=str(ledger), way=way, how=how)
    if way == "call":
        with pytest.raises(funker.FunctionError):
            job.result(RESULT_TIMEOUT_S)
        assert platform.funker("jobs", "retry", "--function", "buyer").stdout == "0\n"
    else:
        assert job.result(RESULT_TIMEOUT_S) is True
    assert lines(ledger) == {"charged": 1}


def test_javascript_gets_long_integers_of_signals_and_children_as_strings(platform):
    long_id = 1234567890123456789
    child = platform.write(f"def handle(): return {long_id}", "long-id")
    (source := platform.sources / "long").mkdir()
    (source / "handler.mjs").write_text(LONG_INTEGERS)
    for each in (child, source):
        platform.funker.ok("deploy", each, "--isolation", "none", "--replicas", "1")
    job = funker.submit("long")
    until(lambda: job.status()["awaits"], "the wait")
    job.signal("paid", long_id)
    assert job.result(RESULT_TIMEOUT_S) == ["number", str(long_id), str(long_id)]
