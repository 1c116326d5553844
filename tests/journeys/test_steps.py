"""Jobs with steps: orders that wait for a person, while replicas die and versions change."""

from __future__ import annotations

import json
import secrets
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from funker.client.call_encoding import decode_result, encode_value
from funker.client.jobs import decode_job_result
from funker.client.transport.base import invoke
from funker.jobs.queue.store import Store
from tests.backend_cases import on_both_backends
from tests.journeys.conftest import LocalPlatform, Platform
from tests.waiting import WAIT_TIMEOUT_S, until

#: Each run of a step's function submits a job, which outlives any replica on any backend.
HANDLERS = """
import asyncio, os, time
from concurrent.futures import ThreadPoolExecutor

import funker

CHARGE = os.environ.get("CHARGE", "charge")

def effect(name):
    funker.function("effects").later(delay="1h").submit(key=funker.idempotency_key())
    return name

def die_once():
    first = funker.step("first call", os.getenv, "FUNKER_CALL_ID")
    return lambda: first == os.environ["FUNKER_CALL_ID"] and os._exit(9)

def order():
    paid = funker.step(CHARGE, effect, "paid")
    if not funker.wait_for("approved", within="14d"):
        return funker.step("refund", effect, "refunded")
    funker.sleep(0.2)
    return [paid, funker.step("thanks", effect, b"thanks").decode()]

def between():
    funker.step("charge", effect, "paid")
    die_once()()
    return funker.step("thanks", effect, "thanked")

def within():
    die = die_once()
    return funker.step("charge", lambda: (effect("paid"), die())[0])

def declined():
    try:
        funker.step("charge", lambda: effect(0) / 0)
    except funker.StepFailed as error:
        funker.sleep(0)
        return funker.step("undo", effect, error.exception_type)

def threads(nap):
    def branch(number):
        if number == 0:
            funker.sleep(nap, name="nap")
        return funker.step(f"part {number}", effect, number)
    with ThreadPoolExecutor(4) as pool:
        return list(pool.map(branch, range(4)))

def report():
    funker.progress(0.4, "page 12")
    time.sleep(600)

def handle(do):
    return globals()[do]()

async def gathered(nap):
    async def branch(number):
        if number == 0:
            await funker.aio.sleep(nap, name="nap")
        return await funker.aio.step(f"part {number}", asyncio.to_thread, effect, number)
    parts = await asyncio.gather(*map(branch, range(4)))
    return [*parts, await funker.aio.wait_for("approved", within=60)]

async def careless():
    waits = [funker.aio.wait_for(name, within="1d") for name in ("legal", "finance")]
    await asyncio.gather(*waits, return_exceptions=True)
    try:
        return await funker.aio.step("pay", asyncio.to_thread, str, "paid")
    except BaseException:
        return "not paid"

def careless_in_turn():
    for name in ("legal", "finance"):
        try:
            funker.wait_for(name, within="1d")
        except BaseException:
            pass
    return funker.step("pay", str, "paid")
"""
CARELESS_JAVASCRIPT = """
export default async (_, {step, waitFor}) => {
  const waits = ['legal', 'finance'].map((name) => waitFor(name, {within: '1d'}))
  try {
    await Promise.any(waits)
    await Promise.allSettled(waits)
  } finally {
    return await step('pay', () => 'paid')
  }
}
"""
JAVASCRIPT = """
export default async (_, {step, sleep, waitFor}) => {
  const first = await step('charge', Math.random)
  const parts = await Promise.all([0, 1].map((number) => step(`part ${number}`, () => number)))
  const approved = await waitFor('approved', {within: '14d'})
  await sleep(0.1)
  const late = await waitFor('never', {within: 0}).catch((error) => error.name)
  const failing = step('fails early', () => { throw new Error('declined') })
  await step('ends later', () => new Promise((resolve) => setTimeout(resolve, 300)))
  const early = await failing.catch((error) => error.name)
  return {first, parts, approved, late, early}
}
"""


def deploy(platform: Platform, name: str, *options: str, isolation: str = "process") -> None:
    if "effects" not in platform.funker.ok("ls", "-q").stdout.split():
        platform.funker.ok("deploy", platform.write("def handle(key): pass", "effects"))
    platform.funker.ok(
        "deploy",
        "--reset",
        platform.write(HANDLERS, "steps"),
        name,
        "--isolation",
        isolation,
        *options,
    )


def call_jobs_api(platform: Platform, **fields):
    content_type, body = encode_value(fields)
    with platform.backend.transport() as transport:
        return decode_result(
            invoke(transport, "funker.jobs", body, content_type, deadline=WAIT_TIMEOUT_S)
        )


def submit(platform: Platform, function: str, do: str = "", **options) -> str:
    value = {"do": do} if do else {}
    return call_jobs_api(platform, do="submit", function=function, value=value, **options)["id"]


def until_job(platform: Platform, job: str, **expected) -> dict[str, Any]:
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while not expected.items() <= (status := call_jobs_api(platform, do="status", id=job)).items():
        assert time.monotonic() < deadline, status
        time.sleep(0.05)
    return status


def result(platform: Platform, job: str):
    status = call_jobs_api(platform, do="result", id=job, wait=60)
    assert status["state"] == "done", status
    return decode_job_result(status)


def effects(platform: Platform, job: str) -> Counter[str]:
    """Count how often each step of a job has run."""
    listed = call_jobs_api(platform, do="ls", function="effects", limit=1000)
    keys = (
        call_jobs_api(platform, do="inspect", id=effect["id"])["input"]["value"]["key"]
        for effect in listed
    )
    return Counter(key.partition(":")[2] for key in keys if key.startswith(job))


@on_both_backends
@pytest.mark.promise("jobs")
@pytest.mark.promise("workflows")
@pytest.mark.smoke
def test_a_job_waits_for_a_signal_and_resumes_in_the_next_version(platform: Platform) -> None:
    deploy(platform, "order")
    key = f"order-{secrets.token_hex(4)}"  # a swarm's job store keeps the jobs of earlier tests
    job = submit(platform, "order", "order", idempotency_key=key)
    until_job(platform, job, awaits="approved")
    assert "waiting: waits for approved" in platform.funker.ok("jobs", "ls").stdout
    assert "in 13d" in platform.funker.ok("jobs", "steps", key).stdout
    deploy(platform, "order", "-e", "VERSION=2")
    platform.funker.ok("jobs", "signal", key, "approved", "true")
    assert result(platform, key) == ["paid", "thanks"]
    assert effects(platform, job) == {"charge": 1, "thanks": 1}
    assert (
        "no longer accepts signals"
        in platform.funker("jobs", "signal", job, "approved", "false").stderr
    )

    lost, resumed = submit(platform, "order", "within"), submit(platform, "order", "between")
    assert "the step 'charge' may have run" in until_job(platform, lost, state="lost")["error"]
    platform.funker.ok("jobs", "record", lost, "charge", "found in the bank")
    platform.funker.ok("jobs", "retry", lost)
    assert (result(platform, lost), effects(platform, lost)) == ("found in the bank", {"charge": 1})
    assert result(platform, resumed) == "thanked"
    assert effects(platform, resumed) == {"charge": 1, "thanks": 1}


@pytest.fixture(scope="module")
def shop(local_platform: LocalPlatform) -> LocalPlatform:
    deploy(local_platform, "shop")
    return local_platform


@pytest.mark.parametrize("isolation", ["container", "none"])
def test_steps_work_in_each_isolation(shop: LocalPlatform, isolation: str) -> None:
    deploy(shop, isolation, isolation=isolation)
    jobs = [submit(shop, isolation, "order") for _ in range(2)]
    for job, approved in zip(jobs, (True, False), strict=True):
        until_job(shop, job, awaits="approved")
        call_jobs_api(shop, do="answer", id=job, name="approved", value=approved)
    assert [result(shop, job) for job in jobs] == [["paid", "thanks"], "refunded"]
    assert effects(shop, jobs[1]) == {"charge": 1, "refund": 1}


def test_a_renamed_step_stops_the_job_until_the_name_is_back(shop: LocalPlatform) -> None:
    deploy(shop, "renamed")
    job = submit(shop, "renamed", "order")
    until_job(shop, job, awaits="approved")
    until(lambda: "1 job waits for a signal" in shop.funker.ok("ls").stdout, "the note")
    deploy(shop, "renamed", "-e", "CHARGE=charge card", "--no-replay-check")
    call_jobs_api(shop, do="answer", id=job, name="approved", value=True)
    error = until_job(shop, job, state="dead")["error"]
    assert "'charge card' is new, but the job has already done 'charge'" in error
    shop.funker.ok("rollback", "renamed")
    shop.funker.ok("jobs", "retry", job)
    assert result(shop, job) == ["paid", "thanks"]
    assert effects(shop, job) == {"charge": 1, "thanks": 1}


def test_a_step_runs_again_only_with_retries_or_if_it_is_idempotent(shop: LocalPlatform) -> None:
    again = submit(shop, "shop", "within", idempotent=True)
    declined = submit(shop, "shop", "declined", retries=1)
    assert (result(shop, again), effects(shop, again)) == ("paid", {"charge": 2})
    assert result(shop, declined) == "ZeroDivisionError"
    assert effects(shop, declined) == {"charge": 2, "undo": 1}


@pytest.mark.parametrize(
    ("handler", "isolation", "expected"),
    [
        ("threads", "process", [0, 1, 2, 3]),
        ("gathered", "process", [0, 1, 2, 3, "early"]),
        ("gathered", "none", [0, 1, 2, 3, "early"]),
    ],
)
def test_other_branches_continue_while_one_sleeps(
    shop: LocalPlatform, handler: str, isolation: str, expected: list[Any]
) -> None:
    name = f"{handler}-{isolation}"
    deploy(shop, name, "--handler", f"handler:{handler}", isolation=isolation)
    asleep, short = (
        call_jobs_api(shop, do="submit", function=name, value={"nap": nap})["id"]
        for nap in ("1d", 0.3)
    )
    call_jobs_api(shop, do="answer", id=short, name="approved", value="early")
    assert result(shop, short) == expected
    assert effects(shop, short) == {f"part {number}": 1 for number in range(4)}

    others = {f"part {number}": 1 for number in (1, 2, 3)}
    until(lambda: effects(shop, asleep) == others, "the steps of the branches that don't sleep")
    until_job(shop, asleep, state="waiting")
    assert effects(shop, asleep) == others


def test_steps_work_in_javascript(shop: LocalPlatform) -> None:
    source = shop.sources / "script"
    source.mkdir()
    (source / "handler.mjs").write_text(JAVASCRIPT)
    shop.funker.ok("deploy", source, "--isolation", "process")
    job = submit(shop, "script")
    until_job(shop, job, awaits="approved")
    first = call_jobs_api(shop, do="steps", id=job)[0]["value"]
    call_jobs_api(shop, do="answer", id=job, name="approved", value=1)
    expected = {"first": first, "parts": [0, 1], "approved": 1, "late": "TimeoutError"}
    assert result(shop, job) == expected | {"early": "StepFailed"}


@pytest.mark.parametrize(
    ("handler", "options"),
    [
        ("careless", "--isolation none"),
        ("javascript", "--isolation none"),
        ("careless", "--isolation process"),
        ("careless", "--isolation container"),
        ("careless_in_turn", "--isolation none"),
        ("careless_in_turn", "--isolation none --slots 2"),
        ("javascript", "--isolation process"),
        ("javascript", "--isolation container"),
    ],
)
def test_a_handler_that_catches_everything_waits_for_each_approval(
    shop: LocalPlatform, handler: str, options: str
) -> None:
    name = f"{handler}{options}".replace(" ", "").replace("--", "-").replace("_", "-")
    if handler == "javascript":
        source = shop.sources / name
        source.mkdir()
        (source / "handler.mjs").write_text(CARELESS_JAVASCRIPT)
        shop.funker.ok("deploy", source, *options.split())
    else:
        source = shop.write(HANDLERS, "steps")
        shop.funker.ok("deploy", source, name, "--handler", f"handler:{handler}", *options.split())
    job = submit(shop, name)
    for _ in range(2):
        awaited = until(
            lambda: call_jobs_api(shop, do="status", id=job)["awaits"], "the job's pause"
        )
        assert "pay" not in [step["name"] for step in call_jobs_api(shop, do="steps", id=job)]
        call_jobs_api(shop, do="answer", id=job, name=awaited, value=True)
    assert result(shop, job) == "paid"


def test_an_idempotency_key_takes_precedence_over_a_job_id_prefix(shop: LocalPlatform) -> None:
    other = submit(shop, "shop", "order", delay="1h")
    keyed = submit(shop, "shop", "order", delay="1h", idempotency_key=other[:8])
    assert shop.funker.ok("jobs", "inspect", other[:8]).json["id"] == keyed
    assert shop.funker.ok("jobs", "inspect", other[:9]).json["id"] == other


def test_a_call_outside_a_job_cannot_wait_for_a_signal(shop: LocalPlatform) -> None:
    failed = shop.funker("call", "shop", "do=order")
    assert "only a job can wait" in failed.stderr


def test_only_the_current_call_may_begin_a_step_and_other_keys_may_not_signal(
    shop: LocalPlatform,
) -> None:
    job = submit(shop, "shop", "order")
    until_job(shop, job, awaits="approved")
    token = shop.funker.ok("keys", "create", "ann", "--call", "funker.jobs", "--json").json["token"]
    for fields, text in (
        ({"do": "begin", "run": "1"}, "current call"),
        ({"do": "answer"}, "no job"),
    ):
        body = json.dumps({"id": job, "name": "approved", **fields})
        assert (
            text in shop.request("/function/funker.jobs", body, "application/json", token=token)[1]
        )


WEBHOOK = """
import funker

def handle(job, name):
    return funker.Job(job).signal(name, "by webhook")
"""


def test_a_grant_allows_signals_to_the_jobs_of_one_function_and_nothing_else(
    shop: LocalPlatform,
) -> None:
    def send(job: str, name: str):
        return shop.funker("call", "webhook", f"job={job}", f"name={name}")

    deploy(shop, "order-2")
    grants = "funker.jobs,funker.signal:order-2"
    shop.funker.ok("deploy", shop.write(WEBHOOK, "webhook"), "--may-call", grants)
    job = submit(shop, "order-2", "order", idempotency_key="paid-7")
    other = submit(shop, "shop", "order")
    until_job(shop, job, awaits="approved")
    assert "webhook needs funker.signal:FUNCTION" in send(other, "approved").stderr
    assert "a signal completes only a wait" in send(job, "charge").stderr
    assert send(job, "thanks").stdout.strip() == "true"  # too early to tell that it is a step

    token = shop.funker.ok("keys", "create", "bank", "--call", grants, "--json").json["token"]
    for do in ("status", "steps", "cancel"):
        body = json.dumps({"do": do, "id": job})
        _, text = shop.request("/function/funker.jobs", body, "application/json", token=token)[:2]
        assert "no job" in text

    assert send("paid-7", "approved").stdout.strip() == "true"
    assert result(shop, job) == ["paid", "thanks"]
    assert effects(shop, job) == {"charge": 1, "thanks": 1}


def test_a_job_records_the_call_that_submitted_it(shop: LocalPlatform) -> None:
    job = submit(shop, "shop", "between", idempotent=True)
    result(shop, job)
    latest = call_jobs_api(shop, do="ls", function="effects", limit=1)[0]["id"]
    store = Store(str(next(shop.root.rglob("jobs.db"))))
    assert store.get(latest).parent
    store.close()


def test_a_client_that_waits_for_a_debounced_job_sees_it_cancelled(shop: LocalPlatform) -> None:
    first = submit(shop, "shop", "order", debounce="page", delay="1h")
    with ThreadPoolExecutor() as threads:
        waiter = threads.submit(call_jobs_api, shop, do="result", id=first, wait=60)
        shop.funker.ok("submit", "shop", "do=order", "--debounce", "other", "--delay", "1h")
        submit(shop, "shop", "order", debounce="page", delay="1h")
        assert waiter.result(30)["state"] == "cancelled"


def test_debouncing_cancels_jobs_that_wait_for_a_replica_but_not_a_running_one(
    shop: LocalPlatform,
) -> None:
    deploy(shop, "index", "--replicas", "1", "--slots", "1")
    running = submit(shop, "index", "report", debounce="page")
    until_job(shop, running, says="40 % page 12")
    queued = submit(shop, "index", "declined", debounce="page")
    assert call_jobs_api(shop, do="status", id=queued)["state"] == "waiting"
    last = submit(shop, "index", "declined", debounce="page")
    until_job(shop, queued, state="cancelled")
    assert call_jobs_api(shop, do="status", id=running)["state"] == "running"
    call_jobs_api(shop, do="cancel", id=running)
    assert result(shop, last) == "ZeroDivisionError"
    assert effects(shop, queued) == {}


def test_concurrency_keys_are_scheduled_fairly_and_progress_is_shown(shop: LocalPlatform) -> None:
    deploy(shop, "reports", "--preload", "--slots", "4")
    many = [submit(shop, "reports", "report", share="big") for _ in range(20)]
    assert result(shop, submit(shop, "reports", "declined", share="small")) == "ZeroDivisionError"
    until_job(shop, many[0], says="40 % page 12")
    assert "running: 40 % page 12" in shop.funker.ok("jobs", "ls", "reports").stdout
    until_job(shop, many[2], says="waits for its turn in big")
    call_jobs_api(shop, do="cancel", id=many[0])
    until_job(shop, many[2], state="running")
    call_jobs_api(shop, do="cancel_waiting", functions=["reports"])
    for job in many[1:3]:
        call_jobs_api(shop, do="cancel", id=job)


#: By file, a handler with the same cases in each language. Effects are lines in the file `ledger`.
PARITY = {
    "handler.py": """
import os, time, funker

def handle(do, ledger):
    def work():
        is_first = not os.path.exists(ledger)
        with open(ledger, "a") as file:
            print("ran", file=file)
        if do == "flaky" and is_first:
            raise ConnectionError("the mail server is down")
        return object() if do == "unstorable" else "sent"

    if do == "progress":
        funker.progress(0.1, "download")
        funker.progress(0.2, "transcode")
        time.sleep(600)
    try:
        return funker.step("work", work)
    except Exception:
        return "not done"
""",
    "handler.mjs": """
import fs from 'node:fs'
import {setTimeout as delay} from 'node:timers/promises'

export default async ({do: what, ledger}, {step, progress}) => {
  const work = () => {
    const isFirst = !fs.existsSync(ledger)
    fs.appendFileSync(ledger, 'ran\\n')
    if (what === 'flaky' && isFirst) throw new Error('the mail server is down')
    return what === 'unstorable' ? 1n : 'sent'
  }
  if (what === 'progress') {
    await Promise.all([progress(0.1, 'download'), progress(0.2, 'transcode')])
    await delay(600_000)
  }
  return step('work', work).catch(() => 'not done')
}
""",
}


@pytest.mark.parametrize("file", PARITY)
def test_function_retries_unstorable_results_and_progress_in_each_language(
    shop: LocalPlatform, file: str, tmp_path
) -> None:
    name = file.replace(".", "-")
    (source := shop.sources / name).mkdir()
    (source / file).write_text(PARITY[file])
    shop.funker.ok("deploy", source, "--isolation", "none", "--idempotent", "--retries", "2")

    def start(do: str) -> str:
        value = {"do": do, "ledger": str(tmp_path / do)}
        return call_jobs_api(shop, do="submit", function=name, value=value)["id"]

    unstorable = start("unstorable")
    assert "the step 'work' has run, but" in until_job(shop, unstorable, state="lost")["error"]
    shop.funker.ok("jobs", "record", unstorable, "work", "recorded")
    shop.funker.ok("jobs", "retry", unstorable)
    assert (result(shop, unstorable), result(shop, start("flaky"))) == ("recorded", "sent")
    runs = [(tmp_path / do).read_text().count("ran") for do in ("unstorable", "flaky")]
    assert runs == [1, 2]

    reporting = start("progress")
    until_job(shop, reporting, says="20 % transcode")
    call_jobs_api(shop, do="cancel", id=reporting)
