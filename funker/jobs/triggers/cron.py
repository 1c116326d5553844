"""Decides which cron runs are due, and applies the policy for missed runs."""

from __future__ import annotations

import json
import math
from collections.abc import Container, Iterator, Mapping
from typing import Any, NamedTuple

from funker.jobs.queue.serialize import format_time
from funker.jobs.queue.store import FINAL, NewJob, Store
from funker.protocol.status import HealthReport
from funker.spec import Triggers
from funker.spec.policies.schedule import Schedule

#: A run that is overdue by more than this counts as missed, and `missed: none` skips it.
MISSED_AFTER_S = 60
#: A run that hasn't been submitted this long after its scheduled time is reported as late.
LATE_AFTER_S = 10
#: Maximum number of missed runs to catch up on per check. The rest follow in later checks.
MAX_CATCH_UP_RUNS = 100


def due_runs(triggers: Triggers, *, last: int, now: float, is_running: bool) -> list[int]:
    """Return the scheduled times of the runs to start now.

    `last` is the time of the previous run, or when the schedule was first seen. `is_running` is
    True if the previous run hasn't finished.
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
        previous_job = store.duplicate_of(_scheduled_job(name, last))
        is_running = previous_job is not None and previous_job.state not in FINAL
        if ticks := due_runs(triggers, last=last, now=now, is_running=is_running):
            last = ticks[-1]
            jobs = [_scheduled_job(name, tick) for tick in ticks]
            store.add(jobs, now, notes={metadata_key(name): json.dumps([triggers.schedule, last])})
        next_tick = Schedule(triggers.schedule).after(last) or math.inf
        is_blocked = next_tick <= now and not triggers.overlap
        if is_blocked and (blocker := store.duplicate_of(_scheduled_job(name, last))):
            blocking.append(blocker.id)
        next_at = min(next_at, next_tick)
    return NextCheck(next_at, blocking)


def missed_runs(
    store: Store, functions: Mapping[str, Triggers], stopped: Container[str], now: float
) -> Iterator[HealthReport]:
    """Yield a report for each schedule that is late, or is blocked by a stopped function.

    A run that is only waiting for the previous run to finish isn't late.
    """
    for name, triggers in functions.items():
        if not triggers.schedule:
            continue
        stored_schedule, last = _last_run(store, name)
        if stored_schedule != triggers.schedule:
            continue  # `add_runs` will see the new schedule first
        previous_job = store.duplicate_of(_scheduled_job(name, last))
        is_running = previous_job is not None and previous_job.state not in FINAL
        late = due_runs(triggers, last=last, now=now - LATE_AFTER_S, is_running=is_running)
        if is_running and name in stopped:
            yield HealthReport("schedule", name, f"{name} is stopped", now - last)
        elif late:
            yield HealthReport("schedule", name, "", now - late[0])


def describe_schedules(
    store: Store, functions: Mapping[str, Triggers], now: float
) -> list[dict[str, Any]]:
    schedules = []
    for name, triggers in sorted(functions.items()):
        if triggers.schedule:
            _, last = _last_run(store, name)
            job = store.duplicate_of(_scheduled_job(name, last))
            schedules.append(
                {
                    "function": name,
                    "schedule": triggers.schedule,
                    "last_at": None if job is None else format_time(last),
                    "last_id": None if job is None else job.id,
                    "last_state": None if job is None else job.state,
                    "next_at": format_time(Schedule(triggers.schedule).after(now)),
                }
            )
    return schedules


def _last_run(store: Store, name: str) -> tuple[str, int]:
    """Return a function's stored schedule, and the time of its last run."""
    schedule, last = json.loads(store.get_metadata(metadata_key(name)) or '["", 0]')
    return schedule, last


def metadata_key(name: str) -> str:
    return f"schedule:{name}"


def _scheduled_job(name: str, tick: int) -> NewJob:
    """Build the job for a tick. Its ID is random, because a caller could claim a predictable ID."""
    return NewJob(name, source=f"schedule:{name}@{tick}")
