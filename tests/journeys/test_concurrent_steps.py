"""One table of concurrent workflows, for Python, JavaScript and `funker.testing`."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple

import pytest

import funker
import funker.testing
from tests.journeys.conftest import LocalPlatform
from tests.journeys.test_steps import call_jobs_api, result, until_job
from tests.waiting import until

PYTHON = """
import asyncio, os
import funker
from funker import Step, aio

async def handle(do, ledger=""):
    ledger = ledger or f"{os.environ['LEDGER']}/{do}"

    async def work(name, seconds=0, failures=0):
        with open(ledger, "a") as file:
            print(name, file=file)
        await asyncio.sleep(seconds)
        with open(ledger) as file:
            if file.read().split().count(name) <= failures:
                raise ValueError(name)
        return name

    def effect(name, seconds=0, failures=0, **policy):
        return aio.step(Step(name, **policy), work, name, seconds, failures)

    async def first(**branches):
        tasks = {asyncio.ensure_future(branch): name for name, branch in branches.items()}
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        return tasks[done.pop()]

    def wait(name):
        return aio.wait_for(name, within="1d")

    if do == "race":
        winner = await first(ship=wait("approved"), refund=wait("rejected"))
        await asyncio.sleep(0.1)
        await effect(winner)
        await wait("closed")
        return winner
    if do == "deadline":
        decided = asyncio.Event()
        async def slow():
            await work("slow")
            await decided.wait()
        winner = await first(slow=aio.step("slow", slow), late=aio.sleep(0.1, name="limit"))
        decided.set()
        await aio.sleep(1.2)  # the replay finds both branches finished
        return await effect(winner)
    if do == "policy":
        await effect("flaky", failures=2, retries=2, backoff=0.01)
        try:
            await effect("hung", 30, timeout=0.1, retries=3)
        except funker.StepFailed as error:
            return error.may_have_run and error.exception_type
    if do == "saga":
        await asyncio.gather(effect("flight"), effect("hotel"))
        try:
            await effect("car", failures=9, retries=5, no_retry=ValueError)
        except funker.StepFailed:
            return await asyncio.gather(effect("refund"), effect("release"))
    if do == "mistake":
        try:
            await effect("never", no_retry="ValueError")
        except TypeError as error:
            return "classes" in str(error)
    if do == "retry":
        async def sibling():
            await effect("first", 0.1)
            await effect("second")
        fragile = effect("fragile", failures=1)
        ends = await asyncio.gather(fragile, sibling(), return_exceptions=True)
        if isinstance(ends[0], Exception):
            raise ends[0]
        return ends[0]
    if do == "children":
        children = [await aio.start_child(f"part {n}", "invert", n=n) for n in (1, 0, 4)]
        ends = await asyncio.gather(*children, return_exceptions=True)
        await aio.sleep(0.1)
        return ["failed" if isinstance(end, Exception) else end for end in ends]
    if do == "cancel":
        slow = asyncio.ensure_future(effect("slow", 30))
        while not os.path.exists(ledger):  # a step that is cancelled earlier never starts
            await asyncio.sleep(0.01)
        try:
            async with asyncio.timeout(0.1):
                await slow
        except TimeoutError:
            await effect("fallback")
        await aio.sleep(0.1)
        return "cancelled"
"""
JAVASCRIPT = """
import fs from 'node:fs'
import {setTimeout as delay} from 'node:timers/promises'

export default async ({do: what}, {step, sleep, waitFor, startChild}) => {
  const ledger = `${process.env.LEDGER}/${what}`
  const effect = (name, seconds = 0, failures = 0, policy = {}) => step(name, async ({signal}) => {
    fs.appendFileSync(ledger, `${name}\\n`)
    await delay(1000 * seconds, null, {signal})
    const runs = fs.readFileSync(ledger, 'utf8').split('\\n').filter((line) => line === name)
    if (runs.length <= failures) throw new RangeError(name)
    return name
  }, policy)
  const first = (branches) =>
    Promise.race(Object.entries(branches).map(([name, branch]) => branch.then(() => name)))
  const wait = (name) => waitFor(name, {within: '1d'})

  if (what === 'race') {
    const winner = await first({ship: wait('approved'), refund: wait('rejected')})
    await delay(100)
    await effect(winner)
    await wait('closed')
    return winner
  }
  if (what === 'deadline') {
    let decide
    const decided = new Promise((resolve) => { decide = resolve })
    const slow = step('slow', () => {
      fs.appendFileSync(ledger, 'slow\\n')
      return decided
    })
    const winner = await first({slow, late: sleep(0.1, {name: 'limit'})})
    decide()
    await sleep(1.2)
    return effect(winner)
  }
  if (what === 'policy') {
    await effect('flaky', 0, 2, {retries: 2, backoff: 0.01})
    return effect('hung', 30, 0, {timeout: 0.1, retries: 3})
      .catch((error) => error.mayHaveRun && error.exceptionType)
  }
  if (what === 'saga') {
    await Promise.all([effect('flight'), effect('hotel')])
    return effect('car', 0, 9, {retries: 5, noRetry: RangeError})
      .catch(() => Promise.all([effect('refund'), effect('release')]))
  }
  if (what === 'mistake') {
    const unknown = await waitFor('a', {within: '1d', timeout: 1}).catch((error) => error.message)
    return effect('never', 0, 0, {noRetry: 'RangeError'})
      .catch((error) => error.message.includes('classes') && unknown.includes('no option timeout'))
  }
  if (what === 'retry') {
    const sibling = effect('first', 0.1).then(() => effect('second'))
    const [fragile] = await Promise.allSettled([effect('fragile', 0, 1), sibling])
    if (fragile.reason) throw fragile.reason
    return fragile.value
  }
  const children = []
  for (const n of [1, 0, 4]) children.push(await startChild(`part ${n}`, 'invert', {n}))
  const ends = await Promise.all(children.map((child) => child.result().catch(() => 'failed')))
  await sleep(0.1)
  return ends
}
"""


class Case(NamedTuple):
    value: Any
    effects: str
    #: Pairs of a wait that the job must have reached, and the signal that is then sent.
    signals: tuple[tuple[str, str], ...] = ()


CASES = {
    "race": Case(
        "refund", "refund", (("rejected", "rejected"), ("closed", "approved"), ("closed", "closed"))
    ),
    "deadline": Case("late", "slow late"),
    "policy": Case("TimeoutError", "flaky flaky flaky hung"),
    "saga": Case(["refund", "release"], "flight hotel car refund release"),
    "mistake": Case(True, ""),
    "retry": Case("fragile", "fragile first second fragile"),
    "children": Case([1, "failed", 0.25], ""),
    "cancel": Case("cancelled", "slow fallback"),
}


def effects(ledger: Path) -> Counter[str]:
    return Counter(ledger.read_text().split() if ledger.exists() else ())


@pytest.fixture(scope="module")
def shop(local_platform: LocalPlatform) -> LocalPlatform:
    source = local_platform.write("def handle(n): return 1 / n", "invert")
    local_platform.funker.ok("deploy", source, "--isolation", "none")
    return local_platform


@pytest.mark.parametrize("isolation", ["none", "process"])
@pytest.mark.parametrize("file", ["handler.py", "handler.mjs"])
def test_concurrent_steps_have_the_same_results_and_effects_in_each_runtime(
    shop: LocalPlatform, file: str, isolation: str, tmp_path: Path
) -> None:
    is_python = file == "handler.py"
    name = f"{file.replace('.', '-')}-{isolation}"
    (source := shop.sources / name).mkdir()
    (source / file).write_text(PYTHON if is_python else JAVASCRIPT)
    writable = ("--writable", tmp_path) if isolation == "process" else ()
    options = ("--isolation", isolation, *writable, "-e", f"LEDGER={tmp_path}")
    shop.funker.ok("deploy", source, *options)
    earlier_children = len(call_jobs_api(shop, do="ls", function="invert"))
    for do, case in CASES.items():
        if do == "cancel" and not is_python:  # a promise can't be cancelled
            continue
        value = {"do": do}
        job = call_jobs_api(shop, do="submit", function=name, value=value)["id"]
        for wait, signal in case.signals:
            until(lambda job=job, wait=wait: is_suspended_at(shop, job, wait), f"the wait {wait}")
            call_jobs_api(shop, do="answer", id=job, name=signal, value=True)
        if do == "retry":
            assert "'fragile' has failed" in until_job(shop, job, state="dead")["error"]
            call_jobs_api(shop, do="retry", ids=[job])
        assert result(shop, job) == case.value, do
        assert effects(tmp_path / do) == Counter(case.effects.split()), do
    assert len(call_jobs_api(shop, do="ls", function="invert")) == earlier_children + 3


def is_suspended_at(shop: LocalPlatform, job: str, wait: str) -> bool:
    names = [step["name"] for step in call_jobs_api(shop, do="steps", id=job)]
    return wait in names and bool(call_jobs_api(shop, do="status", id=job)["awaits"])


@pytest.mark.parametrize("do", [do for do in CASES if do != "retry"])  # that needs a person
def test_concurrent_steps_have_the_same_results_and_effects_under_funker_testing(
    do: str, tmp_path: Path
) -> None:
    module: dict[str, Any] = {"__name__": "handler"}
    exec(PYTHON, module)
    case, ledger = CASES[do], tmp_path / "ledger"
    signals = {signal: True for _, signal in case.signals}
    with funker.testing.functions(invert=lambda n: 1 / n):
        run = funker.testing.job(module["handle"], do=do, ledger=str(ledger), answers=signals)
    assert (run.value, effects(ledger)) == (case.value, Counter(case.effects.split()))
    assert len(run.sent.jobs) == (3 if do == "children" else 0)
