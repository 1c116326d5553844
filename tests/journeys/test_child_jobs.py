"""Workflows with many children, in Python and JavaScript, on real processes."""

from __future__ import annotations

import pytest

import funker
from tests.waiting import until

RESULT_TIMEOUT_S = 90
PART = """
import time
def handle(number, nap=0, size=0, fails=False):
    time.sleep(nap)
    if fails:
        raise ValueError("broken")
    return bytes(size) if size else number
"""
PYTHON = """
import asyncio, random, funker

def parts(count, **fields):
    return [{"number": number, **fields} for number in range(count)]

async def handle(do, count=0, **fields):
    start = funker.aio.start_children
    if do == "values":
        await funker.aio.step(funker.Step("slow", timeout="9d"), int)
        return await funker.aio.sleep(-3)
    if do == "fits":
        call = random.random()
        async def call_of(name, timeout=None):
            return await funker.aio.step(funker.Step(name, timeout=timeout), lambda: call)
        await funker.aio.step("nap", asyncio.sleep, 1.2)
        return [await call_of("first"), await call_of("fits", "2s"), await call_of("long", "1h")]
    if do == "tree":
        target = "python" if count else funker.function("part").later(delay="1d")
        value = {"do": "tree", "count": count - 1} if count else {"number": 0}
        return await funker.aio.wait_all(await start("sub", target, [value, value]))
    if do == "fails":
        never = await funker.aio.start_child("never", funker.function("part").later(delay="1d"))
        broken = await funker.aio.start_child("broken", "part", number=0, nap=0.5, fails=True)
        try:
            return await asyncio.gather(never, broken)
        except funker.StepFailed:
            return "caught"
    children = await start("part", "part", parts(count, **fields))
    ended = funker.aio.wait_all(children) if do == "settled" else asyncio.gather(*children)
    results = await ended
    return [len(result) if isinstance(result, bytes) else result for result in results]
"""
JAVASCRIPT = """
import {setTimeout as delay} from 'node:timers/promises'

export default async ({do: action, count, ...fields}, {step, sleep, startChild, startChildren}) => {
  if (action === 'values') {
    await step('slow', () => {}, {timeout: '9d'})
    return sleep(-3)
  }
  if (action === 'fits') {
    const call = Math.random()
    const callOf = (name, timeout) => step(name, () => call, {timeout})
    await step('nap', () => delay(1200))
    return [await callOf('first'), await callOf('fits', '2s'), await callOf('long', '1h')]
  }
  if (action === 'abandons') {
    const charge = step('charge', () => delay(1500, 'pay_1'))
    const reserve = step('reserve', () => { throw new Error('sold out') })
    return Promise.all([reserve, charge]).catch(() => 'declined')
  }
  if (action === 'fails') {
    const never = await startChild('never', 'part', {}, {delay: '1d', concurrencyKey: 7})
    const broken = await startChild('broken', 'part', {number: 0, nap: 0.5, fails: true})
    return Promise.all([never.result(), broken.result()]).catch(() => 'caught')
  }
  const inputs = Array.from({length: count}, (_, number) => ({number, ...fields}))
  const children = await startChildren('part', 'part', inputs)
  if (action === 'shared') {
    const results = children.map((child) => child.result())
    const never = await startChild('never', 'part', {}, {delay: '1d'})
    return Promise.race([results[0], Promise.all([...results, never.result()])])
  }
  const results = action === 'settled'
    ? (await Promise.allSettled(children.map((child) => child.result()))).map(({value}) => value)
    : await Promise.all(children.map((child) => child.result()))
  return results.map((result) => result.length ?? result)
}
"""
languages = pytest.mark.parametrize("language", ["python", "javascript"])


@pytest.fixture(scope="module")
def platform(local_platform):
    sources = {
        "part": local_platform.write(PART, "part"),
        "python": local_platform.write(PYTHON, "python"),
        "javascript": local_platform.sources / "javascript",
    }
    sources["javascript"].mkdir()
    (sources["javascript"] / "handler.mjs").write_text(JAVASCRIPT)
    for name, source in sources.items():
        local_platform.funker.ok("deploy", source, name, "--isolation", "none", "--replicas", "1")
    return local_platform


@languages
@pytest.mark.parametrize("do", ["settled", "gathered"])
def test_a_parent_resumes_once_for_all_its_children(platform, language, do) -> None:
    job = funker.submit(language, do=do, count=6, nap=0.2)
    assert job.result(RESULT_TIMEOUT_S) == [*range(6)]
    assert job.status()["attempt"] <= 2


@languages
def test_a_failed_child_ends_a_wait_that_fails_fast(platform, language) -> None:
    assert funker.submit(language, do="fails").result(RESULT_TIMEOUT_S) == "caught"


def test_a_promise_with_two_subscribers_resumes_the_job_for_either(platform) -> None:
    assert funker.submit("javascript", do="shared", count=2, nap=0.5).result(RESULT_TIMEOUT_S) == 0


@languages
def test_a_parent_gets_results_that_exceed_one_response(platform, language) -> None:
    job = funker.submit(language, do="gathered", count=101, size=250_000)
    assert job.result(RESULT_TIMEOUT_S) == [250_000] * 101
    listed = job.steps()
    assert [step["state"] for step in listed] == ["done"] * 103
    assert any("omitted" in step for step in listed)


@languages
def test_an_overlong_step_timeout_gets_a_warning(platform, language) -> None:
    funker.submit(language, do="values").result(RESULT_TIMEOUT_S)

    def log() -> str:
        logs = platform.funker.ok("logs", language)
        return logs.stdout + logs.stderr

    until(lambda: "the step 'slow' has a timeout of 777600s" in log(), "the warning")


@languages
def test_a_step_whose_timeout_exceeds_the_rest_of_the_call_begins_in_a_new_call(platform, language):
    first, fitting, long = funker.submit(language, do="fits").result(RESULT_TIMEOUT_S)
    assert first == fitting != long


def test_a_job_that_returns_waits_for_its_running_step(platform) -> None:
    job = funker.submit("javascript", do="abandons")
    assert job.result(RESULT_TIMEOUT_S) == "declined"
    (charge,) = (step for step in job.steps() if step["name"] == "charge")
    assert charge["value"] == "pay_1"


def test_jobs_are_cancelled_with_their_descendants_and_in_bulk(platform) -> None:
    def waiting(function: str) -> int:
        return funker.call("funker.jobs", do="count", function=function)["waiting"]

    platform.funker.ok("jobs", "cancel", "--function", "part", "-y")
    first, _ = (funker.submit("python", do="tree", count=1) for _ in range(2))
    until(lambda: (waiting("part"), waiting("python")) == (8, 6), "both trees")
    assert first.cancel()["cancelled_children"] == 6
    assert (waiting("part"), waiting("python")) == (4, 3)

    refused = platform.funker("jobs", "cancel", "--function", "python")
    assert "Cancel 3 unfinished jobs of python" in refused.stderr
    assert waiting("python") == 3
    cancelled = platform.funker.ok("jobs", "cancel", "--function", "python", "-y")
    assert cancelled.stdout.strip() == "3"
    assert (waiting("part"), waiting("python")) == (0, 0)


def test_a_bulk_cancellation_counts_only_the_jobs_that_it_has_cancelled(platform) -> None:
    source = platform.write("def handle(): pass", "quick")
    platform.funker.ok("deploy", source, "--isolation", "none", "--replicas", "1")
    funker.submit("quick").result(RESULT_TIMEOUT_S)
    funker.call("funker.jobs", do="submit_many", jobs=[{"function": "quick", "value": {}}] * 500)
    cancelled = funker.call("funker.jobs", do="cancel_all", function="quick")["cancelled"]
    counts = funker.call("funker.jobs", do="count", function="quick")
    assert (counts["cancelled"], counts["done"]) == (cancelled, 501 - cancelled)


def test_a_function_cancels_only_its_own_jobs_in_bulk(platform) -> None:
    code = """
import funker
def handle():
    funker.function("part").later(delay="1d").submit()
    return funker.call("funker.jobs", do="cancel_all", function="part")
"""
    platform.funker.ok("deploy", platform.write(code, "tenant"), "--isolation", "none")
    other = funker.function("part").later(delay="1d").submit()
    assert funker.call("tenant") == {"cancelled": 1}
    assert other.status()["state"] == "waiting"
    other.cancel()
