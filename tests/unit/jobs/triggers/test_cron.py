"""Computing which runs of a cron schedule are due, including missed runs."""

from __future__ import annotations

from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.jobs.queue.scheduling import rounds, schedule_runs
from funker.jobs.queue.scheduling.selection import Selection
from funker.jobs.queue.store import NewJob, State, Store, Transition
from funker.jobs.triggers.cron import (
    MISSED_AFTER_S,
    add_runs,
    describe_schedules,
    due_runs,
    missed_runs,
)
from funker.protocol.status import FunctionStatus
from funker.spec import Triggers
from funker.telemetry.function_conditions import diagnose_functions
from funker.telemetry.job_backlog import JobCapacity

CHECK_TIMES = st.lists(st.integers(1, 7200), max_size=30).map(
    lambda gaps: [1_766_000_000 + sum(gaps[:count]) for count in range(len(gaps) + 1)]
)


@given(check_times=CHECK_TIMES)
def test_every_tick_has_one_run_whenever_the_schedule_is_checked(check_times: list[int]) -> None:
    triggers = Triggers(schedule="@every 1m", missed="all", overlap=True)
    last, runs = check_times[0], []
    for now in check_times:
        while ticks := due_runs(triggers, last=last, now=now, is_running=True):
            runs += ticks
            last = ticks[-1]
    assert runs == [at for at in range(check_times[0] + 1, check_times[-1] + 1) if at % 60 == 0]


@given(check_times=CHECK_TIMES)
def test_one_run_replaces_all_missed_runs(check_times: list[int]) -> None:
    triggers = Triggers(schedule="@every 1m")
    last = check_times[0]
    for now in check_times:
        passed = now // 60 * 60 > last
        ticks = due_runs(triggers, last=last, now=now, is_running=False)
        assert ticks == ([now // 60 * 60] if passed else [])
        last = ticks[-1] if ticks else last


def test_a_run_waits_for_the_one_before() -> None:
    for missed in ("one", "all", "none"):
        triggers = Triggers(schedule="@hourly", missed=missed)
        assert due_runs(triggers, last=3600, now=7200, is_running=True) == []
        assert due_runs(triggers, last=3600, now=7200, is_running=False) == [7200]
    assert due_runs(Triggers(schedule="@hourly", overlap=True), last=0, now=3600, is_running=True)


def test_missed_runs_can_be_skipped() -> None:
    triggers = Triggers(schedule="@hourly", missed="none")
    assert due_runs(triggers, last=0, now=3600 + MISSED_AFTER_S, is_running=False) == [3600]
    assert due_runs(triggers, last=0, now=3601 + MISSED_AFTER_S, is_running=False) == []


def test_setting_the_clock_back_repeats_no_run() -> None:
    triggers = Triggers(schedule="@every 1m", missed="all", overlap=True)
    assert due_runs(triggers, last=7200, now=3600, is_running=False) == []


def test_a_process_that_adds_runs_holds_the_lock_of_a_shared_store(postgres) -> None:
    held = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()"
    with closing(Store(postgres.schema())) as store, store.transaction() as connection:
        assert connection.exec_driver_sql(held).scalar() == 0
        add_runs(store, {"report": Triggers(schedule="@hourly")}, 1_766_000_000)
        assert connection.exec_driver_sql(held).scalar() == 1


def start(store, now):
    selection = Selection({"report": JobCapacity(slots=9)}, [])
    with store.transaction():
        return rounds.begin(store, selection, {}, now, without_overlap={"report"}).started


def check(store, now, **triggers):
    functions = {"report": Triggers(**{"schedule": "@every 1m"} | triggers)}
    with store.transaction():
        add_runs(store, functions, now)
    return functions


@pytest.mark.parametrize(
    ("other", "blocks"),
    [({"source": "schedule:report@7"}, True), ({"is_manual_run": True}, True), ({}, False)],
    ids=["of an earlier schedule", "manual", "no run"],
)
def test_any_unfinished_run_blocks_the_schedule(store, other, blocks) -> None:
    store.add([NewJob("report", **other)], 7)
    start(store, 7)
    check(store, 30)
    check(store, 60)
    assert store.count()["waiting"] == (not blocks)


@pytest.mark.parametrize(
    ("missed", "skipped", "next_run"), [("one", 3, 300), ("none", 3, 300), ("all", 0, 120)]
)
def test_a_blocked_schedule_names_the_run_and_counts_the_skipped_ones(
    store, missed, skipped, next_run
) -> None:
    for now in (30, 60, 200, 201, 310):
        functions = check(store, now, missed=missed)
    (run,) = start(store, 310)
    reports = missed_runs(store, functions, (), 310)
    (condition,) = diagnose_functions({"report": FunctionStatus()}, reports=reports)["report"]
    assert (
        condition.message == f"Its schedule is blocked by the run {run.id[:12]} ({skipped} skipped)"
    )
    assert run.id in describe_schedules(store, functions, 310)[0]["says"]
    store.end(run, Transition(State.DONE), 311)
    check(store, 311, missed=missed)
    assert [job.scheduled_at for job in start(store, 311)] == [next_run]
    assert describe_schedules(store, functions, 311)[0]["skipped"] == skipped


def test_retried_runs_start_one_after_another(store) -> None:
    for tick in (1, 2, 3):
        store.add([NewJob("report", source=f"schedule:report@{tick}")], tick)
    for tick in (1, 2, 3):
        (run,) = start(store, 9)
        assert (run.scheduled_at, start(store, 9)) == (tick, [])
        store.end(run, Transition(State.DONE), 9)
        schedule_runs.wake_next(store, run, 9)
