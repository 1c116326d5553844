"""Decides which cron runs are due, and applies the policy for missed runs."""

from __future__ import annotations

import json
import math
from collections.abc import Container, Iterator, Mapping
from typing import Any, NamedTuple

from funker.jobs.queue.scheduling import schedule_runs
from funker.jobs.queue.serialize import format_time
from funker.jobs.queue.store import Job, NewJob, Store
from funker.protocol.conditions import Condition
from funker.protocol.key_permissions import CONTROL
from funker.spec import Triggers
from funker.spec.policies.schedule import Schedule

#: A run that is overdue by more than this counts as missed, and `missed: none` skips it.
MISSED_AFTER_S = 60
#: A run that hasn't been submitted this long after its scheduled time is reported as late.
LATE_AFTER_S = 10
#: Maximum number of missed runs to catch up on per check. The rest follow in later checks.
MAX_CATCH_UP_RUNS = 100
#: Maximum number of skipped runs to count per check, because other queries wait meanwhile.
MAX_COUNTED_RUNS = 10_000


def due_runs(triggers: Triggers, *, last: int, now: float, is_running: bool) -> list[int]:
    """Return the scheduled times of the runs to start now.

    `last` is the time of the previous run, or when the schedule was first seen. `is_running` is
    True if another run hasn't finished.
    """
    schedule = Schedule(triggers.schedule)
    latest = schedule.latest(now)
    if latest is None or latest <= last or (is_running and not triggers.overlap):
        return []
    match triggers.missed:
        case "one":
            return [latest]
        case "none":
            return [latest] if now - latest <= MISSED_AFTER_S else []
    ticks: list[int] = []
    tick = schedule.after(last)
    while (
        tick is not None
        and tick <= now
        and len(ticks) < (MAX_CATCH_UP_RUNS if triggers.overlap else 1)
    ):
        ticks.append(tick)
        tick = schedule.after(tick)
    return ticks


class NextCheck(NamedTuple):
    """When to check the schedules again, and the IDs of unfinished jobs that block a due run."""

    next_at: float
    blocking: list[str]


def add_runs(store: Store, functions: Mapping[str, Triggers], now: float) -> NextCheck:
    """Submit jobs for all due runs."""
    store.lock()  # no two processes may start the same run
    next_at = math.inf
    blocking = []
    for name, triggers in functions.items():
        if not triggers.schedule:
            continue
        stored_schedule, last = _last_run(store, name)
        if stored_schedule != triggers.schedule:  # a new schedule starts now
            last = math.floor(now)
            store.set_metadata(metadata_key(name), json.dumps([triggers.schedule, last]))
        _count_skipped(store, name, triggers, last, now)
        open_run = schedule_runs.unfinished(store, name)
        if ticks := due_runs(triggers, last=last, now=now, is_running=bool(open_run)):
            last = ticks[-1]
            jobs = [_scheduled_job(name, tick) for tick in ticks]
            store.add(jobs, now, notes={metadata_key(name): json.dumps([triggers.schedule, last])})
        if blocker := _blocker(store, name, triggers, last, now):
            blocking.append(blocker)
        next_at = min(next_at, Schedule(triggers.schedule).after(last) or math.inf)
    return NextCheck(next_at, blocking)


def _blocker(store: Store, name: str, triggers: Triggers, last: int, now: float) -> str:
    """Return the ID of the unfinished run for which a due run waits, or ""."""
    is_due = (Schedule(triggers.schedule).after(last) or math.inf) <= now
    return schedule_runs.unfinished(store, name) if is_due and not triggers.overlap else ""


def _count_skipped(store: Store, name: str, triggers: Triggers, last: int, now: float) -> None:
    """Count the scheduled times since the `last` run that can no longer get one."""
    schedule = Schedule(triggers.schedule)
    if triggers.missed == "all" or (schedule.after(last) or math.inf) > now:
        return
    next_run = min(due_runs(triggers, last=last, now=now, is_running=False), default=now)
    count, counted_until = before = _skipped(store, name)
    for _ in range(MAX_COUNTED_RUNS):
        tick = schedule.after(max(last, counted_until))
        if tick is None or tick >= next_run:
            break
        count += 1
        counted_until = tick
    if (count, counted_until) != before:
        store.set_metadata(skipped_key(name), json.dumps([count, counted_until]))


def missed_runs(
    store: Store, functions: Mapping[str, Triggers], stopped: Container[str], now: float
) -> Iterator[Condition]:
    """Yield a condition for each schedule that is late, or is blocked.

    A run that is only waiting for the previous run to finish isn't late.
    """
    for name, triggers in functions.items():
        if not triggers.schedule:
            continue
        stored_schedule, last = _last_run(store, name)
        if stored_schedule != triggers.schedule:
            continue  # `add_runs` will see the new schedule first
        is_running = bool(schedule_runs.unfinished(store, name))
        late = due_runs(triggers, last=last, now=now - LATE_AFTER_S, is_running=is_running)
        if is_running and name in stopped:
            message = f"Can't run its schedule: {name} is stopped"
            hint = f"`funker scale {name}=1` starts it"
            yield Condition("bad", "schedule", message, hint, name, now - last)
        elif late:
            yield Condition("bad", "schedule", "Has missed its schedule", "", name, now - late[0])
        elif blocker := _blocker(store, name, triggers, last, now):
            skipped, _ = _skipped(store, name)
            message = f"Its schedule is blocked by the run {blocker[:12]} ({skipped} skipped)"
            yield Condition("slow", "blocked", message, "", name, now - last)


def describe_schedules(
    store: Store, functions: Mapping[str, Triggers], now: float
) -> list[dict[str, Any]]:
    schedules = []
    for name, triggers in sorted(functions.items()):
        if triggers.schedule:
            _, last = _last_run(store, name)
            job, last_at = _latest_job(store, name, last)
            blocker = _blocker(store, name, triggers, last, now)
            schedules.append(
                {
                    "function": name,
                    "schedule": triggers.schedule,
                    "last_at": None if job is None else format_time(last_at),
                    "last_id": None if job is None else job.id,
                    "last_state": None if job is None else job.state,
                    "next_at": format_time(Schedule(triggers.schedule).after(now)),
                    "skipped": _skipped(store, name)[0],
                    "says": blocker and f"blocked by the run {blocker}",
                }
            )
    return schedules


def _latest_job(store: Store, name: str, last: int) -> tuple[Job | None, float]:
    """Return the later of the run at the time `last` and the last manual run, with its time."""
    scheduled = store.duplicate_of(_scheduled_job(name, last))
    manual = schedule_runs.last_manual(store, name)
    if manual and (scheduled is None or manual.created_at > scheduled.created_at):
        return manual, manual.created_at
    return scheduled, last


def _last_run(store: Store, name: str) -> tuple[str, int]:
    """Return a function's stored schedule, and the time of its last run."""
    schedule, last = json.loads(store.get_metadata(metadata_key(name)) or '["", 0]')
    return schedule, last


def _skipped(store: Store, name: str) -> tuple[int, int]:
    """Return the number of a function's skipped runs, and the time of the last one."""
    count, last = json.loads(store.get_metadata(skipped_key(name)) or "[0, 0]")
    return count, last


def skipped_key(name: str) -> str:
    return f"skipped-runs:1:{name}"  # the number is the version of the format


def metadata_key(name: str) -> str:
    return f"schedule:{name}"


def _scheduled_job(name: str, tick: int) -> NewJob:
    """Build the job for a tick. Its ID is random, because a caller could claim a predictable ID."""
    return NewJob(name, source=f"schedule:{name}@{tick}", caller=CONTROL)
