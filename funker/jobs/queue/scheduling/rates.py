"""Enforces `--job-rate`: at most N calls of a function's jobs start in any period.

- The store has a log of the recent starts (a sliding window log), written in the transaction that
  marks a job as running. So the rate holds across restarts, and for processes that share a store.
- A call may still wait at the router. Until a replica accepts it, its start counts as happening
  now. So no delay can move more than N of the handler's starts into one period.
- The router reports a function's rate with its capacity, so no job starts before the rate is known.
"""

from __future__ import annotations

import asyncio
import dataclasses
import math
import time
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import sqlalchemy as sa

from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import job_starts
from funker.jobs.queue import retries
from funker.jobs.queue.store import Job, Store
from funker.protocol.status import WaitingJobs
from funker.spec.parse.rates import parse_rate

#: Starts are kept for as long as the rate needs for this many, in case its period is extended.
KEPT_STARTS = 10_000
#: Interval between checks whether a replica has accepted a call.
ACCEPT_POLL_INTERVAL_S = 0.01
#: A start that is further in the future shows that the clock was set back.
MAX_CLOCK_SKEW_S = 1.0
#: A rate that hasn't been reached for this long isn't what holds a backlog. Covers a cold start.
UNREACHED_AFTER_S = 5.0

_c = job_starts.c
_of_function = _c.function == sa.bindparam("of_function")
_is_later = _c.at > sa.bindparam("since")
_count = Prepared(sa.select(sa.func.count()).where(_of_function, _is_later))
_select_latest = Prepared(
    sa.select(_c.at)
    .where(_of_function)
    .order_by(_c.at.desc())
    .offset(sa.bindparam("offset", type_=sa.Integer))
    .limit(1)
)
_update_later = Prepared(job_starts.update().where(_of_function, _is_later))
_update_call = Prepared(job_starts.update().where(_c.call == sa.bindparam("of_call")))
_delete_earlier = Prepared(job_starts.delete().where(_of_function, _c.at < sa.bindparam("before")))


class Allowance(NamedTuple):
    """How many of a function's jobs its `rate` lets start now."""

    rate: str
    starts: int
    #: If none may start, the earliest time at which one may.
    opens_at: float = math.inf
    #: Otherwise, the time since which some may. 0 if the rate has never been reached.
    open_since: float = 0.0


def remember(store: Store, function: str, rate: str | None) -> str:
    """Store a function's rate. For None, as from a router without a catalogue, return the last."""
    key = f"job-rate:1:{function}"  # the number is the version of the format
    stored = store.get_metadata(key) or ""
    if rate is None or rate == stored:
        return stored
    store.set_metadata(key, rate)
    return rate


def allowance(
    store: Store, function: str, rate: str, now: float, last: Allowance | None = None
) -> Allowance:
    """Return a function's allowance, which holds until the transaction ends.

    `last` is the previous one. While it is used up, it saves the queries.
    """
    limit, period_s = parse_rate(rate, field="job-rate")
    if last and last.rate == rate and now < last.opens_at <= now + period_s:
        return last
    store.lock()
    store.execute(_update_later, of_function=function, since=now + MAX_CLOCK_SKEW_S, at=now)
    key = f"job-rate-opens:1:{function}"  # the number is the version of the format
    if (used := store.execute(_count, of_function=function, since=now - period_s)[0][0]) < limit:
        open_since = float(store.get_metadata(key) or 0.0)
        if open_since > now:  # the rate was raised
            open_since = now
            store.set_metadata(key, str(now))
        return Allowance(rate, limit - used, open_since=open_since)
    ((at,),) = store.execute(_select_latest, of_function=function, offset=limit - 1)
    store.set_metadata(key, str(at + period_s))
    return Allowance(rate, 0, at + period_s)


def record(
    store: Store, started: Iterable[Job], allowances: Mapping[str, Allowance], now: float
) -> dict[str, Allowance]:
    """Log the starts of the functions with a rate, and return the allowances that remain."""
    limited = [job for job in started if job.function in allowances]
    rows = [{"call": retries.call_id(job), "function": job.function, "at": now} for job in limited]
    store.upsert(job_starts, rows)
    remaining = dict(allowances)
    for function in {job.function for job in limited}:
        rate = allowances[function].rate
        limit, period_s = parse_rate(rate, field="job-rate")
        kept_s = period_s * max(KEPT_STARTS / limit, 1.0)
        store.execute(_delete_earlier, of_function=function, before=now - kept_s)
        remaining[function] = allowance(store, function, rate, now)
    return remaining


def postpone(store: Store, accepted_at: Mapping[str, float | None], now: float) -> None:
    """Move starts to the times at which their calls were accepted, or to now if they weren't."""
    for call, at in accepted_at.items():
        store.execute(_update_call, of_call=call, at=now if at is None else at)


class Throttles:
    """What a runner's last round has found out about the rates. Bound to one event loop."""

    def __init__(self) -> None:
        #: Replaced on each change, so that the store's thread may read it.
        self.allowances: Mapping[str, Allowance] = {}
        #: The argument of the next `postpone`.
        self.accepted_at: dict[str, float | None] = {}

    def watch(self, call: str, is_accepted: Callable[[str], bool]) -> asyncio.Task[None]:
        """Track when a replica accepts a call. Cancel the task once the call has ended."""

        async def poll() -> None:
            while not is_accepted(call):
                await asyncio.sleep(ACCEPT_POLL_INTERVAL_S)

        self.accepted_at[call] = None
        task = asyncio.create_task(poll())
        task.add_done_callback(lambda _: self.accepted_at.update({call: time.time()}))
        return task

    def observe(
        self, allowances: Mapping[str, Allowance], postponed: Mapping[str, float | None]
    ) -> None:
        """Take in the allowances of a round, which has stored the times in `postponed`."""
        for call, at in postponed.items():
            if at is not None:
                self.accepted_at.pop(call, None)
        self.allowances = {**self.allowances, **allowances}

    def forget(self, function: str) -> None:
        """Note that a function has no rate."""
        if function in self.allowances:
            self.allowances = {n: each for n, each in self.allowances.items() if n != function}

    def exhausted(self) -> dict[str, str]:
        """Return the rates that let no job start now, by function."""
        return {name: each.rate for name, each in self.allowances.items() if not each.starts}

    def split(self, function: str, jobs: WaitingJobs, now: float) -> WaitingJobs:
        """Count the due jobs that the rate holds as `throttled`. Ages omit the wait for it."""
        if (current := self.allowances.get(function)) is None:
            return jobs
        open_s = round(
            max(0.0, now - (current.open_since if current.starts else current.opens_at)), 3
        )
        throttled = max(0, jobs.due - current.starts) if open_s < UNREACHED_AFTER_S else 0
        return dataclasses.replace(
            jobs,
            due=jobs.due - throttled,
            throttled=throttled,
            due_age_s=min(jobs.due_age_s, open_s),
            held_age_s=min(jobs.held_age_s, open_s),
        )
