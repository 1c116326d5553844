"""Creating jobs from schedules, on a real store."""

from __future__ import annotations

import asyncio
from hashlib import blake2b
from typing import Any

import pytest

from funker.jobs.queue.runner import Runner
from funker.jobs.queue.serialize import format_time
from funker.jobs.queue.store import NewJob, State, Store, Transition
from funker.jobs.queue.store_thread import StoreThread
from funker.jobs.triggers.cron import NextCheck, add_runs, describe_schedules, missed_runs
from funker.jobs.triggers.dispatcher import TriggeredJobs
from funker.jobs.triggers.events import Event
from funker.protocol.conditions import Condition
from funker.protocol.key_permissions import JOBS
from funker.protocol.messages import Call
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.spec import Triggers

#: 15 s before a full minute.
START = 1_766_000_085
MINUTELY = {"report": Triggers(schedule="@every 1m"), "add": Triggers()}


def sources(store: Store) -> list[str]:
    return sorted(job.source for job in store.ls())


def finish(store: Store, now: float) -> None:
    for job in store.ls():
        store.cancel(job.id, now)


def test_a_new_schedule_starts_with_its_next_tick(store: Store) -> None:
    assert add_runs(store, MINUTELY, START) == NextCheck(START + 15, [])
    assert sources(store) == []
    assert add_runs(store, MINUTELY, START + 15) == NextCheck(START + 75, [])
    assert sources(store) == [f"schedule:report@{START + 15}"]


def test_a_tick_has_one_run_however_often_it_is_checked(store: Store, store_location: str) -> None:
    add_runs(store, MINUTELY, START)
    for _ in range(3):
        add_runs(store, MINUTELY, START + 20)
        again = Store(store_location)  # like the next process
        add_runs(again, MINUTELY, START + 21)
        again.close()
    assert sources(store) == [f"schedule:report@{START + 15}"]


def test_a_run_waits_for_the_previous_one_and_replaces_missed_runs(store: Store) -> None:
    add_runs(store, MINUTELY, START)
    add_runs(store, MINUTELY, START + 15)
    (job,) = store.ls()
    assert add_runs(store, MINUTELY, START + 300).blocking == [job.id]
    assert len(sources(store)) == 1
    finish(store, START + 300)
    add_runs(store, MINUTELY, START + 301)
    assert sources(store) == [f"schedule:report@{START + 15}", f"schedule:report@{START + 255}"]


def test_a_changed_schedule_has_missed_no_runs(store: Store) -> None:
    add_runs(store, MINUTELY, START)
    hourly = {"report": Triggers(schedule="@hourly")}
    add_runs(store, hourly, START + 7200)
    assert sources(store) == []


def test_a_schedule_that_has_ended_starts_and_misses_no_runs(store):
    ended = {"report": Triggers(schedule="cron(* * * * ? 1999)", missed="all")}
    assert add_runs(store, ended, START) == NextCheck(float("inf"), [])
    add_runs(store, ended, START + 600)
    assert sources(store) == []
    assert list(missed_runs(store, ended, (), START + 600)) == []
    assert describe_schedules(store, ended, START)[0]["next_at"] is None


def test_schedules_are_listed_with_their_last_and_next_run(store: Store) -> None:
    add_runs(store, MINUTELY, START)
    (before,) = describe_schedules(store, MINUTELY, START)
    assert (before["last_at"], before["next_at"]) == (None, format_time(START + 15))
    add_runs(store, MINUTELY, START + 15)
    (after,) = describe_schedules(store, MINUTELY, START + 16)
    assert after["function"] == "report"
    assert (after["last_at"], after["last_state"]) == (format_time(START + 15), "waiting")
    assert after["next_at"] == format_time(START + 75)


class FakeRouter:
    """Replaces the connection to the router, and replies when `functions` is set."""

    def __init__(self) -> None:
        self.queried = asyncio.Event()
        self.functions: asyncio.Future[dict[str, FunctionStatus]] = asyncio.Future()

    async def query(self, _: str) -> dict[str, Any]:
        self.queried.set()
        return RouterStatus(functions=await asyncio.shield(self.functions)).to_json()


async def test_simultaneous_events_reach_a_function_deployed_just_before(
    store: Store,
) -> None:
    router, store_thread = FakeRouter(), StoreThread(store)
    router.functions.set_result({})
    triggers = TriggeredJobs(store_thread, Runner(store_thread, router), router)  # type: ignore[arg-type]
    await triggers.publish([{"type": "orders.created"}], Call(id="before", function=JOBS))
    triggers._queried_at -= 1  # a second ago
    router.functions, router.queried = asyncio.Future(), asyncio.Event()

    events = [
        asyncio.create_task(
            triggers.publish([{"type": "orders.created"}], Call(id=id, function=JOBS))
        )
        for id in "abc"
    ]
    await router.queried.wait()
    router.functions.set_result({"mail": FunctionStatus(triggers={"subscribe": ["orders.*"]})})

    job_ids = [reply["jobs"] for (reply,) in await asyncio.gather(*events)]
    assert sorted(job.id for job in store.ls()) == sorted(jobs["mail"] for jobs in job_ids)
    assert len(job_ids) == 3


def test_a_run_that_waits_for_a_stopped_function_is_missed(store: Store) -> None:
    def missed(now: float, *stopped: str) -> list[Condition]:
        return [*missed_runs(store, MINUTELY, stopped, now)]

    assert missed(START, "report") == []
    add_runs(store, MINUTELY, START)
    assert missed(START + 10, "report") == []
    add_runs(store, MINUTELY, START + 15)
    assert missed(START + 46) == []
    assert missed(START + 46, "report") == [
        Condition(
            "bad",
            "schedule",
            "Can't run its schedule: report is stopped",
            "`funker scale report=1` starts it",
            "report",
            31,
        )
    ]
    assert [report.kind for report in missed(START + 300)] == ["blocked"]  # but not missed
    finish(store, START + 301)
    assert missed(START + 76, "report") == []
    assert missed(START + 115) == [
        Condition("bad", "schedule", "Has missed its schedule", "", "report", 40)
    ]


async def test_the_work_of_publishing_is_linear_in_the_events(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys_built: list[Event] = []
    key = Event.key
    counted = property(lambda event: keys_built.append(event) or key.__get__(event))
    monkeypatch.setattr(Event, "key", counted)
    router, store_thread = FakeRouter(), StoreThread(store)
    subscriber = FunctionStatus(triggers={"subscribe": ["paid"]})
    router.functions.set_result({"mail": subscriber, "ship": subscriber})
    triggers = TriggeredJobs(store_thread, Runner(store_thread, router), router)  # type: ignore[arg-type]
    events = [{"type": "paid", "id": str(number)} for number in range(40)]

    unsubscribed, repeated = {"type": "other"}, events[0]
    replies = await triggers.publish([*events, unsubscribed, repeated], Call(id="a", function=JOBS))

    assert [[*reply["jobs"]] for reply in replies[:41]] == [["mail", "ship"]] * 40 + [[]]
    assert replies[41] == replies[0]
    assert len({id for reply in replies for id in reply["jobs"].values()}) == 80
    assert len(keys_built) < 10 * len(events)


def test_a_job_with_a_chosen_id_cannot_displace_a_scheduled_run(store: Store) -> None:
    add_runs(store, MINUTELY, START)
    predicted = blake2b(f"report@{START + 15}".encode(), digest_size=16).hexdigest()
    store.add([NewJob("add", id=predicted)], START)
    add_runs(store, MINUTELY, START + 15)
    assert sources(store) == ["call", f"schedule:report@{START + 15}"]


async def published(store: Store, *, source: str, id: str, caller: str = "shop") -> str:
    """Publish an event, and return the id of its subscriber's job."""
    router, store_thread = FakeRouter(), StoreThread(store)
    router.functions.set_result({"mail": FunctionStatus(triggers={"subscribe": ["*"]})})
    triggers = TriggeredJobs(store_thread, Runner(store_thread, router), router)  # type: ignore[arg-type]
    call = Call(id="a", function=JOBS, caller=caller)
    (reply,) = await triggers.publish([{"type": "paid", "source": source, "id": id}], call)
    return reply["jobs"]["mail"]


async def test_events_differ_although_source_and_id_join_to_the_same_text(store: Store) -> None:
    events = [{"source": "a#b", "id": "c"}, {"source": "a", "id": "b#c"}]
    ids = [await published(store, **event) for event in events * 2]
    assert ids[:2] == ids[2:]
    assert len({*ids}) == len(store.ls()) == 2


@pytest.mark.parametrize(("code", "is_new"), [("unauthorized", True), ("function_error", False)])
async def test_only_a_publisher_that_may_call_the_subscriber_suppresses_an_event(
    store: Store, code: str, is_new: bool
) -> None:
    first = await published(store, source="shop", id="17", caller="guest")
    (job,) = store.begin([first], START, {})
    store.end(job, Transition(State.DEAD, error={"code": code, "message": ""}), START)
    assert (await published(store, source="shop", id="17") != first) == is_new
