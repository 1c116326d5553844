"""Counts each function's waiting jobs in the store, for metrics, `funker ls` and the dashboard.

A count reads only indexes of waiting jobs, and uses the connection for reading. So its cost doesn't
depend on the finished jobs, and no submission or start of a job waits for it.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Mapping

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.schema import IS_DUE, IS_HELD, IS_SCHEDULED, jobs
from funker.jobs.queue.scheduling.rates import Throttles
from funker.protocol.errors import FunkerError
from funker.protocol.status import WaitingJobs

#: After this long, a count is unknown. Shorter than the gateway's timeout for `/metrics`.
COUNT_TIMEOUT_S = 2.5
#: A count is reused for this many times as long as it took, so large backlogs are counted rarely.
REUSE_FACTOR = 20
#: The maximum age of a reused count.
MAX_AGE_S = 5.0

_c = jobs.c


def _select(
    state: sa.ColumnElement[str], where: sa.ColumnElement[bool], *groups: sa.ColumnElement[bool]
) -> sa.Select[str, str, int, int, float]:
    has_passed = sa.case((_c.due_at <= sa.bindparam("now"), 1))
    columns = (sa.func.count(), sa.func.count(has_passed), sa.func.min(_c.due_at))
    return sa.select(_c.function, state, *columns).where(where).group_by(_c.function, *groups)


# Always true. Without a condition on its first column, SQLite 3.54 prefers `jobs_by_state`, which
# has to read the table, to the index `jobs_scheduled`.
_HAS_FUNCTION = _c.function > sa.literal_column("''")
# One statement, so that a job that changes its state meanwhile is counted once.
_COUNTS = sa.union_all(
    _select(sa.literal("due"), IS_DUE),
    _select(sa.literal("held"), IS_HELD),
    _select(
        sa.case((_c.is_paused, "suspended"), else_="delayed"),
        IS_SCHEDULED & _HAS_FUNCTION,
        _c.is_paused,
    ),
)


def count_waiting(database: Database, now: float) -> dict[str, WaitingJobs]:
    """Return the counts of the functions that have waiting jobs. Raises store errors."""
    with database.reading() as connection:
        rows = connection.execute(_COUNTS, {"now": now}).all()
    by_function: defaultdict[str, WaitingJobs] = defaultdict(WaitingJobs)
    for function, state, total, passed, first_due_at in rows:
        waiting = by_function[function]
        age_s = round(max(0.0, now - first_due_at), 3)
        if state == "held":
            waiting.held = total
            waiting.held_age_s = age_s
            continue
        # A job whose time has come is due, even if no runner has marked it yet.
        due = total if state == "due" else passed
        waiting.due += due
        waiting.due_age_s = max(waiting.due_age_s, age_s)
        if state == "suspended":
            waiting.suspended = total - due
        elif state == "delayed":
            waiting.delayed = total - due
    return dict(by_function)


class WaitingJobCounter:
    """Runs one count at a time, which all requests share. Bound to one event loop."""

    def __init__(self, database: Database, throttles: Throttles | None = None) -> None:
        self._database = database
        self._throttles = throttles or Throttles()
        self._count: asyncio.Task[Mapping[str, WaitingJobs] | None] | None = None
        self._started_at = 0.0
        self._expires_at = 0.0

    async def read(self) -> Mapping[str, WaitingJobs] | None:
        """Return the result of `count_waiting`, or None if the store fails or doesn't respond."""
        now = time.monotonic()
        if self._count is None or (self._count.done() and now >= self._expires_at):
            self._started_at = now
            self._count = asyncio.create_task(self._run())
        count = self._count
        if not count.done() and (wait_s := self._started_at + COUNT_TIMEOUT_S - now) > 0:
            await asyncio.wait([count], timeout=wait_s)
        return count.result() if count.done() else None

    async def _run(self) -> Mapping[str, WaitingJobs] | None:
        try:
            counts = await asyncio.to_thread(count_waiting, self._database, time.time())
        except FunkerError:  # the watchdog reports it
            return None
        took_s = time.monotonic() - self._started_at
        self._expires_at = self._started_at + min(REUSE_FACTOR * took_s, MAX_AGE_S)
        return {
            name: self._throttles.split(name, jobs, time.time()) for name, jobs in counts.items()
        }
