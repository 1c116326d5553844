"""At most N of a function's jobs start in any period."""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from funker.jobs.queue import retries, steps
from funker.jobs.queue.runner import Runner
from funker.jobs.queue.scheduling import rates, rounds
from funker.jobs.queue.scheduling.rates import Allowance, Throttles
from funker.jobs.queue.scheduling.selection import Selection
from funker.jobs.queue.store import NewJob, State, Store, Transition
from funker.jobs.queue.store_thread import StoreThread
from funker.protocol.messages import Error, Result
from funker.protocol.retry_policy import CallPolicy
from funker.protocol.status import WaitingJobs
from funker.telemetry.job_backlog import JobCapacity
from tests.unit.jobs.queue.test_runner import FakeRouter, run_to_completion

NOW = 1_000_000.0


def begin(store, rate, now, allowances=None):
    capacities = {"mail": JobCapacity(100, rate=rate), "other": JobCapacity(100)}
    with store.transaction():
        return rounds.begin(store, Selection(capacities, [], allowances), {}, now)


def test_no_window_has_more_starts_than_the_rate_whatever_their_cause(store):
    chance, starts, allowances = random.Random(1), [], {}
    kinds = [{}, {"priority": 9}, {"share": "acme", "at_once": 2}, {"parent": "0" * 32}]
    kinds += [{"source": "event:1"}, {"source": "schedule:mail@1"}]
    now = NOW
    store.add([NewJob("mail", **kind) for kind in kinds], now)
    while now < NOW + 60:
        round_ = begin(store, "3/10s", now, allowances)
        allowances = chance.choice([round_.allowances, {}])  # or the process restarts
        for job in round_.started:  # each is retried, or resumes
            starts.append(now)
            store.end(job, Transition(State.WAITING, now, is_paused=chance.random() < 0.5), now)
        now = min(round_.next_at, now + 3 * chance.random())
    assert min(later - at for at, later in zip(starts, starts[3:], strict=False)) >= 10
    assert len(starts) == 18


def test_jobs_beyond_the_rate_stay_in_the_store_and_delay_no_other_function(store):
    store.add([NewJob("mail")] * 5, NOW)
    assert begin(store, "2/m", NOW).next_at == NOW + 60
    store.add([NewJob("other")] * 9, NOW + 1)
    assert [job.function for job in begin(store, "2/m", NOW + 1).started] == ["other"] * 9
    assert store.count(function="mail")["waiting"] == 3


@pytest.mark.parametrize(
    ("rate", "after_s", "started"),
    [("4/m", 1, 0), ("2/m", 1, 0), ("6/m", 1, 2), ("5/h", 600, 1), ("4/s", 1, 4), ("", 1, 6)],
)
def test_a_new_rate_applies_at_once_and_counts_the_earlier_starts(store, rate, after_s, started):
    store.add([NewJob("mail")] * 10, NOW)
    allowances = begin(store, "4/m", NOW).allowances
    assert len(begin(store, rate, NOW + after_s, allowances).started) == started


def test_jobs_wait_at_most_one_period_after_the_clock_is_set_back(store):
    store.add([NewJob("mail")] * 2, NOW)
    allowances = begin(store, "1/m", NOW).allowances
    assert begin(store, "1/m", NOW - 3600, allowances).next_at == NOW - 3540


def test_processes_that_share_a_store_share_the_rate(postgres):
    location = postgres.schema()
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(3) as pool:
        stores = [stack.enter_context(contextlib.closing(Store(location))) for _ in range(3)]
        stores[0].add([NewJob("mail")] * 60, NOW)
        for now in range(int(NOW), int(NOW) + 300, 60):
            found = pool.map(begin, stores, ["4/m"] * 3, [now] * 3)
            assert sum(len(each.started) for each in found) == 4


def test_a_function_without_a_rate_gets_no_entry_in_the_log(store):
    store.add([NewJob("mail")] * 3, NOW)
    assert (len(begin(store, "", NOW).started), begin(store, "", NOW).allowances) == (3, {})
    with store.transaction():
        assert rates.allowance(store, "mail", "3/m", NOW).starts == 3


async def test_a_call_that_waits_at_the_router_keeps_its_place_in_the_window(store):
    async def respond(call):
        await asyncio.sleep(next(delays))
        starts.append(time.time())
        return Result(id=call.id)

    starts, delays = [], iter([0.3, 0, 0])
    router = FakeRouter(respond, slots=9)
    router.rates["mail"] = "1/200ms"
    await run_to_completion(store, router, store.add([NewJob("mail")] * 3, NOW))
    assert min(starts[1] - starts[0], starts[2] - starts[1]) >= 0.2


async def test_a_restart_without_a_catalogue_keeps_the_rate_and_reports_no_backlog(store):
    async def respond(call):
        return Result(id=call.id)

    first = FakeRouter(respond, slots=9)
    first.rates["mail"] = "1/h"
    await run_to_completion(store, first, store.add([NewJob("mail")], NOW))
    store.add([NewJob("mail")] * 5, NOW)
    router = FakeRouter(respond, slots=9)
    runner = Runner(StoreThread(store), router)
    running = asyncio.create_task(runner.run())
    async with asyncio.timeout(30):
        while not (router.backlogs and router.backlogs["mail"].rate):
            await asyncio.sleep(0.01)
    running.cancel()
    assert router.backlogs["mail"] == (0, 0.0, "", "1/h")
    assert runner.selection().room("mail") == 0  # so the watchdog expects no start
    assert store.count()["waiting"] == 5


@pytest.mark.parametrize(
    ("starts", "open_s", "due", "throttled"),
    [(0, 0, 0, 50), (10, 1, 10, 40), (10, 700, 50, 0), (99, 1, 50, 0)],
)
def test_only_the_due_jobs_beyond_the_rate_are_throttled(starts, open_s, due, throttled):
    throttles = Throttles()
    throttles.observe({"mail": Allowance("99/h", starts, NOW + 60, NOW - open_s)}, {})
    jobs = WaitingJobs(due=50, due_age_s=9000, held=1, held_age_s=9000)
    split = throttles.split("mail", jobs, NOW)
    assert (split.due, split.throttled) == (due, throttled)
    # Jobs that don't start although the rate lets them are still late.
    assert split.due_age_s == split.held_age_s == open_s
    throttles.forget("mail")
    assert throttles.split("mail", jobs, NOW) == jobs


@pytest.mark.parametrize(("started", "age_s"), [(1, 331), (3, 271)])
def test_a_new_process_knows_the_age_of_a_backlog(store, started, age_s):
    store.add([NewJob("mail")] * started, NOW)
    begin(store, "3/m", NOW)
    throttles = Throttles()
    throttles.observe(begin(store, "3/m", NOW + 331).allowances, {})
    jobs = throttles.split("mail", WaitingJobs(due=50, due_age_s=331), NOW + 331)
    assert jobs == WaitingJobs(due=50, due_age_s=age_s)


@pytest.mark.parametrize(
    ("policy", "job_retries", "attempts"),
    [
        (CallPolicy(idempotent=True, retries=2, job_rate="1/s"), None, 3),
        (CallPolicy(retries=2, job_rate="1/s"), None, 1),
        (CallPolicy(retries=2, job_rate="1/s"), 1, 6),
        (CallPolicy(idempotent=True, retries=2), None, 1),
    ],
)
def test_with_a_rate_the_job_service_makes_the_routers_retries(
    store, policy, job_retries, attempts
):
    ids = store.add([NewJob("mail", retries=job_retries)], NOW)
    while started := store.begin(ids, NOW, {}):
        error = Error(id=retries.call_id(started[0]), code="function_error", message="no")
        store.end(started[0], steps.after_call(store, started[0], error, NOW, policy), NOW)
    assert store.get(ids[0]).attempt == attempts
