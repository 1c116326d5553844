"""Decides which runs of schedules are due, and what happens to missed runs."""

from __future__ import annotations

import json
import math
from collections.abc import Container, Iterator, Mapping
from typing import Any, NamedTuple

from funker.jobs.queue.serialize import time_text
from funker.jobs.queue.store import FINAL, NewJob, Store
from funker.protocol.status import Fact
from funker.spec import Triggers
from funker.spec.policies.schedule import Schedule

#: Seconds after which a run counts as missed.
MISSED_S = 60
#: Seconds after which a run that hasn't been submitted is late.
LATE_S = 10
#: Missed runs to start at a time. The others follow later.
MAX_MISSED = 100


def due_runs(triggers: Triggers, *, last: int, now: float, is_running: bool) -> list[int]:
    """Return the times of the runs to start now.

    `last` is the time of the previous run, or when the schedule was first seen. `is_running` says
    whether the previous run is still running.
    """
    schedule = Schedule(triggers.schedule)
    latest = schedule.latest(now)
    if latest is None or latest <= last or (is_running and not triggers.overlap):
        return []
    match triggers.missed:
        case "one":
            return [latest]
        case "none":
            return [latest] if now - latest <= MISSED_S else []
    ticks: list[int] = []
    tick = schedule.after(last)
    while tick is not None and tick <= now and len(ticks) < (MAX_MISSED if triggers.overlap else 1):
        ticks.append(tick)
        tick = schedule.after(tick)
    return ticks


class NextCheck(NamedTuple):
    """When to check schedules again, and the runs that block others."""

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
        known_schedule, last = _last_run(store, name)
        if known_schedule != triggers.schedule:  # a new schedule starts now
            last = math.floor(now)
            store.write_note(note_name(name), json.dumps([triggers.schedule, last]))
        before = store.duplicate_of(_run(name, last))
        is_running = before is not None and before.state not in FINAL
        if ticks := due_runs(triggers, last=last, now=now, is_running=is_running):
            last = ticks[-1]
            jobs = [_run(name, tick) for tick in ticks]
            store.add(jobs, now, notes={note_name(name): json.dumps([triggers.schedule, last])})
        following = Schedule(triggers.schedule).after(last) or math.inf
        is_blocked = following <= now and not triggers.overlap
        if is_blocked and (blocker := store.duplicate_of(_run(name, last))):
            blocking.append(blocker.id)
        next_at = min(next_at, following)
    return NextCheck(next_at, blocking)


def missed_runs(
    store: Store, functions: Mapping[str, Triggers], stopped: Container[str], now: float
) -> Iterator[Fact]:
    """Yield the schedules whose last run waits for a stopped function, or whose next one is late.

    A run that waits for the end of the run before isn't late.
    """
    for name, triggers in functions.items():
        if not triggers.schedule:
            continue
        known_schedule, last = _last_run(store, name)
        if known_schedule != triggers.schedule:
            continue  # `add_runs` will see the new schedule first
        before = store.duplicate_of(_run(name, last))
        is_running = before is not None and before.state not in FINAL
        late = due_runs(triggers, last=last, now=now - LATE_S, is_running=is_running)
        if is_running and name in stopped:
            yield Fact("schedule", name, f"{name} is stopped", now - last)
        elif late:
            yield Fact("schedule", name, "", now - late[0])


def describe_schedules(
    store: Store, functions: Mapping[str, Triggers], now: float
) -> list[dict[str, Any]]:
    found = []
    for name, triggers in sorted(functions.items()):
        if triggers.schedule:
            _, last = _last_run(store, name)
            job = store.duplicate_of(_run(name, last))
            found.append(
                {
                    "function": name,
                    "schedule": triggers.schedule,
                    "last_at": None if job is None else time_text(last),
                    "last_id": None if job is None else job.id,
                    "last_state": None if job is None else job.state,
                    "next_at": time_text(Schedule(triggers.schedule).after(now)),
                }
            )
    return found


def _last_run(store: Store, name: str) -> tuple[str, int]:
    """Return a function's last known schedule, and the time of its last run."""
    schedule, last = json.loads(store.read_note(note_name(name)) or '["", 0]')
    return schedule, last


def note_name(name: str) -> str:
    return f"schedule:{name}"


def _run(name: str, tick: int) -> NewJob:
    """Return the job of a tick. Its id is random, because callers choose the ids of their jobs."""
    return NewJob(name, source=f"schedule:{name}@{tick}")
