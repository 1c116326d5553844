"""The SQL queries for jobs.

Methods raise the same errors as `Database.transaction`. Times are Unix times in seconds.

A running job is owned by the process that started it. Processes that share a database each hold a
claim and renew it periodically. When a claim expires, another process takes over its jobs. With
SQLite, the next process takes over all jobs immediately.
"""

from __future__ import annotations

import builtins
import json
import secrets
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from enum import StrEnum
from itertools import batched
from typing import Any, NamedTuple

import sqlalchemy as sa

from funker.client.jobs import FINAL as FINAL_STATES
from funker.jobs.db import bodies
from funker.jobs.db.database import Database, distinct_values
from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import (
    ANY_DUE_TIME,
    ANY_END_TIME,
    AWAITS_SIGNAL,
    HAS_CHILD,
    HAS_CONCURRENCY_KEY,
    HAS_IDEMPOTENCY_KEY,
    IS_DEAD,
    IS_DEBOUNCED,
    IS_DERIVED,
    IS_DONE,
    IS_DUE,
    IS_RUNNING,
    IS_SCHEDULED,
    IS_UNSUPERSEDED,
    body_references,
    jobs,
    notes,
    runners,
    steps,
)
from funker.jobs.db.schema import bodies as body_rows
from funker.jobs.queue import cancellation, concurrency_keys, parents
from funker.protocol.errors import QueueFull, Unauthorized
from funker.protocol.messages import JSON
from funker.protocol.retry_policy import BACKOFF_MAX_S

#: A process's claim on its running jobs expires this long after the last renewal.
CLAIM_TTL_S = 10.0
#: Maximum number of jobs to mark as due per query.
DUE_BATCH_SIZE = 1000
#: Maximum number of jobs to delete per query.
REMOVE_BATCH_SIZE = 500
#: Maximum number of finished jobs to read per query when summing sizes or counting failures.
SCAN_BATCH_SIZE = 10_000
#: Maximum number of failed jobs to count for a function that has none in that batch.
_MAX_OLDER_FAILURES = 100
#: Estimated size of a job's row in addition to its body and result.
ROW_OVERHEAD_BYTES = 1024
#: The state of a moved job is this prefix and its former state. No release runs, retries or
#: deletes a job in a state that it doesn't know.
MOVED = "moved:"
#: The `exception_type` of a job that has stopped in code without its patch. See `patches`.
UNASKED_PATCH = "UnaskedPatch"
#: The `exception_type` of a job that has run, or whose step has, but whose result doesn't fit.
RESULT_TOO_LARGE = "ResultTooLarge"


class State(StrEnum):
    WAITING = "waiting"  # for its start time, a replica, or its next retry
    RUNNING = "running"  # its function had room for it, and its call has been sent to a router
    DONE = "done"
    CANCELLED = "cancelled"
    DEAD = "dead"  # failed; only retried manually
    LOST = "lost"  # may have run, and must not run twice


#: Terminal states. A job leaves them only through a manual retry.
FINAL = frozenset(map(State, FINAL_STATES))


class NewJob(NamedTuple):
    """A job to store. The fields are columns of the `jobs` table.

    Jobs are unique per function and `source` (unless it is `call`), and per function, caller and
    `idempotency_key`.
    """

    function: str
    body: bytes = b"{}"
    content_type: str = JSON
    #: The earliest start time, or 0 to start now.
    due_at: float = 0.0
    #: Jobs with a higher priority start first.
    priority: int = 0
    #: `call`, `schedule:NAME@TICK`, `event:ID` or `callback:ID`.
    source: str = "call"
    idempotency_key: str = ""
    #: The name of the caller's key, or empty.
    caller: str = ""
    #: A function or webhook URL that receives the job's outcome.
    callback: str = ""
    #: How often to retry the job. Any retries allow the handler to run more than once.
    retries: int | None = None
    #: The handler's timeout in seconds, or None for the function's default.
    timeout: float | None = None
    #: Whether the handler may safely run more than once.
    idempotent: bool = False
    #: The job's deadline, or None.
    expires_at: float | None = None
    #: 32 hexadecimal digits, or empty to generate an ID. A job with an existing ID is skipped.
    id: str = ""
    #: The call's `http` as JSON, or empty.
    http: str = ""
    #: The ID of the call whose handler submitted the job, or empty.
    parent: str = ""
    #: The concurrency key and limit: at most `at_once` of a function's jobs run per key.
    share: str = ""
    at_once: int = 0
    #: The debounce key. The job replaces the caller's jobs with the same key that wait for their
    #: start or a retry, and waits for those in progress. See `scheduling.predecessors`.
    debounce: str = ""
    #: Whether the job counts as a run of its function's schedule. See `scheduling.schedule_runs`.
    is_manual_run: bool = False
    #: If there is no `caller`: whether the job may also be the command line's. See `joint_jobs`.
    is_joint: bool = False
    #: See `groups`.
    group_id: str = ""
    group_index: int = 0
    group_size: int = 0


class Job(NamedTuple):
    """A stored job. The fields are columns of the `jobs` table."""

    id: str
    function: str
    body: bytes
    content_type: str
    due_at: float
    priority: int
    source: str
    idempotency_key: str | None
    caller: str
    callback: str
    retries: int | None
    timeout: float | None
    idempotent: bool
    expires_at: float | None
    state: str
    #: The number of the current attempt, from which its call ID is derived.
    attempt: int
    #: Failed calls since the job was submitted or restarted.
    failures: int
    #: `Call.routers` as JSON: the routers that may have received the call.
    routers: str
    #: The result's body.
    answer: bytes | None
    #: The result's content type.
    answer_type: str
    #: The result's `http` as JSON, or empty.
    answer_http: str
    #: The fields of the last error, as JSON.
    error: str
    created_at: float
    started_at: float | None
    ended_at: float | None
    http: str
    parent: str = ""
    #: The concurrency key.
    share: str = ""
    is_held: bool = False
    is_paused: bool = False
    awaits: str = ""
    progress: str = ""
    open_children: int = 0
    debounce: str = ""
    is_in_canary: bool = False
    awaits_predecessor: bool = False
    is_due: bool = False
    is_joint: bool = False
    is_handled: bool = False
    #: See `funker.jobs.db.bodies`.
    body_id: str = ""
    answer_id: str = ""
    group_id: str = ""
    group_index: int = 0
    group_size: int = 0

    @property
    def scheduled_at(self) -> int:
        """The time for which a schedule has submitted the job, or 0."""
        return int(self.source.rpartition("@")[2]) if self.source.startswith("schedule:") else 0


class DueJob(NamedTuple):
    """A job that is ready to start. `size` is the size of its body in bytes."""

    id: str
    function: str
    size: int
    priority: int = 0
    due_at: float = 0.0
    caller: str = ""
    expires_at: float | None = None
    debounce: str = ""


class Transition(NamedTuple):
    """A job's new state after a call. The `answer` fields hold the result, as in `Job`."""

    state: State
    #: When a waiting job is retried or resumed.
    due_at: float = 0.0
    failures: int = 0
    answer: bytes | None = None
    answer_type: str = ""
    answer_http: str = ""
    error: Mapping[str, Any] | None = None
    #: Whether the handler suspended the job, and the signal that it waits for, if any.
    is_paused: bool = False
    awaits: str = ""
    open_children: int = 0


_c = jobs.c
#: Matches jobs that failed because their key wasn't allowed to call the function.
IS_UNAUTHORIZED = _c.error.contains(f'"code": "{Unauthorized.code}"', autoescape=True)
_has_step_in_backoff = sa.exists().where(
    steps.c.job == _c.id, steps.c.state == State.WAITING, steps.c.failures > 0
)
#: Matches jobs whose next call is their first or a retry, and not the end of a sleep or a wait.
WAITS_FOR_ATTEMPT = ~_c.is_paused | _has_step_in_backoff
_is_finished_step = sa.and_(
    steps.c.kind.in_(["step", "wait"]), steps.c.state.in_([State.DONE, State.DEAD])
)
#: A workflow that has finished a step or started a child must get to its end, or to compensation.
_is_halfway = sa.exists().where(steps.c.job == _c.id, _is_finished_step | (steps.c.kind == "child"))
_is_replaceable = WAITS_FOR_ATTEMPT & ~_is_halfway
_reference = sa.tuple_(body_references.c.job, body_references.c.body)
_job_columns = [_c[name] for name in Job._fields]
_without_bodies = [
    sa.null().label(column.name) if column.name in ("body", "answer") else column
    for column in _job_columns
]

_attempt_is_running = (
    _c.id == sa.bindparam("run_id"),
    _c.attempt == sa.bindparam("run_attempt"),
    _c.state == State.RUNNING,
)
_database_clock = sa.cast(sa.extract("epoch", sa.func.clock_timestamp()), sa.Double)
_update_owned = Prepared(
    jobs.update().where(*_attempt_is_running, _c.owner == sa.bindparam("me")).returning(_c.id)
)
_locked = Prepared(sa.select(*_without_bodies).where(_c.id == sa.bindparam("id")).with_for_update())
_select_job = Prepared(sa.select(*_job_columns).where(_c.id == sa.bindparam("id")))
_select_owned = Prepared(
    sa.select(_c.id, _c.unwanted).where(IS_RUNNING, _c.owner == sa.bindparam("me"))
)
_select_unwanted = Prepared(
    sa.select(_c.unwanted).where(_c.id == sa.bindparam("id")).with_for_update()
)
_update_job = Prepared(jobs.update().where(_c.id == sa.bindparam("of_id")))
_newly_due = (
    sa.select(_c.id)
    .where(IS_SCHEDULED, _c.due_at <= sa.bindparam("now"))
    .order_by(_c.due_at)
    .limit(DUE_BATCH_SIZE)
    .with_for_update(skip_locked=True)
)
_mark_due = Prepared(
    jobs.update()
    .where(_c.id.in_(_newly_due))
    .values(is_due=~HAS_CONCURRENCY_KEY, is_held=HAS_CONCURRENCY_KEY, awaits_predecessor=False)
    .returning(_c.function, _c.share)
)
_functions_due = Prepared(distinct_values(_c.function, IS_DUE))
_input_size = sa.case(
    (_c.body_id == sa.literal_column("''"), sa.func.length(_c.body)),
    else_=sa.select(body_rows.c.size).where(body_rows.c.id == _c.body_id).scalar_subquery(),
)
_select_head = Prepared(
    sa.select(_c.id, _c.function, _input_size, *(_c[n] for n in DueJob._fields[3:]))
    .where(IS_DUE, _c.function == sa.bindparam("of_function"))
    .order_by(_c.priority.desc(), _c.due_at)
    .limit(sa.bindparam("limit", type_=sa.Integer))
)
_count_due = Prepared(
    sa.select(sa.func.count()).select_from(
        sa.select(_c.function)
        .where(IS_DUE, _c.function == sa.bindparam("of_function"))
        .limit(sa.bindparam("limit", type_=sa.Integer))
        .subquery()
    )
)
_select_next_due = Prepared(
    sa.select(_c.due_at).where(IS_SCHEDULED, ANY_DUE_TIME).order_by(_c.due_at).limit(1)
)
_still_waiting = (
    sa.select(_c.id)
    .where(_c.id.in_(sa.bindparam("ids", expanding=True)), _c.state == State.WAITING)
    .with_for_update(skip_locked=True)
)
_mark_running = Prepared(
    jobs.update()
    .where(_c.id.in_(_still_waiting))
    .values(state=State.RUNNING, is_due=False)
    .returning(*_job_columns)
)


class Store(Database):
    def __init__(self, location: str, *, creates: bool = True) -> None:
        super().__init__(location, creates=creates)
        self._owner_id = bodies.CLAIM_PREFIX + secrets.token_hex(8) if self.is_shared else ""
        self._insert = Prepared(self.insert(jobs).on_conflict_do_nothing().returning(_c.id))

    # Submitting

    def add(
        self, new: Sequence[NewJob], now: float, notes: Mapping[str, str] | None = None
    ) -> list[str]:
        """Atomically add jobs and write the key-value pairs in `notes`, and return the job IDs.

        A duplicate is skipped, and yields the ID of the existing job. Jobs whose `body` is the same
        object, such as those of one event, share its stored copy.
        """
        stored: dict[int, bodies.Placed] = {}
        with self.transaction():
            for name, value in (notes or {}).items():
                self.set_metadata(name, value)
            return [self._add(job, now, stored) for job in new]

    def set_metadata(self, name: str, value: str) -> None:
        self.upsert(notes, [{"name": name, "value": value}])

    def get_metadata(self, name: str) -> str | None:
        with self.transaction() as connection:
            query = sa.select(notes.c.value).where(notes.c.name == name)
            value: str | None = connection.execute(query).scalar()
            return value

    # Running

    def heads(self, now: float, limit: Callable[[str], int]) -> dict[str, list[DueJob]]:
        """Return the first `limit(function)` due jobs of each function, in queue order."""
        with self.transaction():
            for function, concurrency_key in {*self.execute(_mark_due, now=now)}:
                concurrency_keys.admit(self, function, concurrency_key, now)
            return {
                function: self._head(function, limit(function))
                for (function,) in self.execute(_functions_due)
            }

    def _head(self, function: str, limit: int) -> list[DueJob]:
        rows = self.execute(_select_head, of_function=function, limit=limit) if limit else []
        return [DueJob(*row) for row in rows]

    def count_due(self, function: str, limit: int) -> int:
        """Count a function's due jobs, up to `limit`."""
        return int(self.execute(_count_due, of_function=function, limit=limit)[0][0])

    def next_due(self) -> float | None:
        """Return when the next waiting job is due, or None."""
        return next((row.due_at for row in self.execute(_select_next_due)), None)

    def begin(self, ids: Sequence[str], now: float, routers: Mapping[str, int]) -> list[Job]:
        """Mark waiting jobs as running and return them. `routers` may receive their calls."""
        values = {"started_at": now, "routers": json.dumps(routers), "owner": self._owner_id}
        with self.transaction():
            started = {row.id: Job(*row) for row in self.execute(_mark_running, ids=ids, **values)}
            return [self._whole(started[id]) for id in ids if id in started]

    def limit_retry_delays(self, now: float) -> None:
        """Retry jobs immediately if their delay exceeds the maximum backoff.

        That happens after the clock is set back. Delayed and suspended jobs aren't affected.
        """
        is_backoff = (_c.started_at.is_not(None) & ~_c.is_paused) | _c.awaits_predecessor
        overlong_backoff = (is_backoff, _c.due_at > now + BACKOFF_MAX_S)
        with self.transaction() as connection:
            connection.execute(
                jobs.update().where(IS_SCHEDULED, *overlong_backoff).values(due_at=now)
            )

    def renew_claim(self) -> None:
        """Create or renew this process's claim. Only for a shared store."""
        renewal = {"leased_until": _database_clock + CLAIM_TTL_S}
        insert = self.insert(runners).values(name=self._owner_id, **renewal)
        with self.urgent_transaction() as connection:
            connection.execute(insert.on_conflict_do_update(index_elements=["name"], set_=renewal))

    def release_claim(self) -> None:
        """Expire this process's claim, so that others can take over its jobs immediately."""
        if self.is_shared:
            with self.urgent_transaction() as connection:
                update_claim = runners.update().where(runners.c.name == self._owner_id)
                connection.execute(update_claim.values(leased_until=0.0))

    def claim_running(self) -> dict[str, bool]:
        """Take over the jobs of expired claims.

        Returns a mapping from the IDs of this process's running jobs to whether their cancellation
        was requested.
        """
        with self.transaction() as connection:
            if self.is_shared:
                self._take_over(connection)
            rows = self.execute(_select_owned, me=self._owner_id)
            return {row.id: row.unwanted for row in rows}

    def _take_over(self, connection: sa.Connection) -> None:
        name = runners.c.name
        until = runners.c.leased_until
        latest_end = _database_clock + CLAIM_TTL_S

        def unlocked(condition: sa.ColumnElement[bool]) -> sa.ColumnElement[bool]:
            # Skip locked rows: their processes are renewing their claims.
            return name.in_(sa.select(name).where(condition).with_for_update(skip_locked=True))

        connection.execute(runners.delete().where(unlocked(until < _database_clock)))
        # If the database's clock was set back, claims would last too long.
        connection.execute(
            runners.update().where(unlocked(until > latest_end)).values(leased_until=latest_end)
        )
        without_claim = _c.owner.not_in(sa.select(runners.c.name))
        connection.execute(
            jobs.update().where(IS_RUNNING, without_claim).values(owner=self._owner_id)
        )

    def running(self, ids: Collection[str]) -> list[Job]:
        """Return those of the given jobs that this process is running."""
        with self.transaction():
            filters = (IS_RUNNING, _c.owner == self._owner_id, _c.id.in_(ids))
            return [*map(self._whole, self._select(sa.select(*_job_columns).where(*filters)))]

    def last_ended(self, number: int) -> list[Job]:
        """Return the latest `number` successful or cancelled jobs, and as many failed ones.

        Bodies and results are omitted.
        """
        ended = sa.select(*_without_bodies).where(ANY_END_TIME)
        latest = ended.order_by(_c.ended_at.desc()).limit(number)
        with self.transaction():
            return [
                job
                for condition in (IS_DONE, IS_DEAD)
                for job in self._select(latest.where(condition))
            ]

    def add_routers(self, ids: Sequence[str], routers: Mapping[str, int]) -> None:
        """Record additional routers that may have received the calls of these jobs."""
        with self.transaction() as connection:
            for id in ids:
                stored = connection.execute(sa.select(_c.routers).where(_c.id == id)).scalar()
                merged = {**routers, **json.loads(stored or "{}")}
                filters = (_c.id == id, _c.owner == self._owner_id)
                connection.execute(jobs.update().where(*filters).values(routers=json.dumps(merged)))

    def end(
        self, job: Job, ended: Transition, now: float, follow_ups: Sequence[NewJob] = ()
    ) -> bool:
        """Store the outcome of a job's call, and atomically add the jobs in `follow_ups`.

        Returns False if another process has taken over the job and needs the outcome.
        """
        answer = bodies.place(self, ended.answer)
        values = {
            "state": ended.state,
            "failures": ended.failures,
            "answer": answer.inline,
            "answer_id": answer.id,
            "answer_type": ended.answer_type,
            "answer_http": ended.answer_http,
            "error": json.dumps(ended.error) if ended.error else "",
            "size": len(job.body) + len(ended.answer or b""),
            "unwanted": False,
            "is_paused": ended.is_paused,
            "awaits": ended.awaits,
            "open_children": ended.open_children,
        }
        if ended.state in FINAL:
            values["ended_at"] = now
        else:
            values |= {"due_at": ended.due_at, "attempt": job.attempt + 1}
        run = {"run_id": job.id, "run_attempt": job.attempt}
        with self.transaction() as connection:
            if not self.execute(_update_owned, **values, **run, me=self._owner_id):
                # If the attempt is no longer running, an earlier try committed but lost its reply.
                return (
                    connection.execute(sa.select(_c.id).where(*_attempt_is_running), run).first()
                    is None
                )
            if job.answer_id:  # the response of an earlier attempt
                bodies.release(self, _reference == (job.id, job.answer_id))
            if answer.id:
                bodies.insert(self, answer.id, ended.answer or b"")
            bodies.refer(self, job.id, answer.id, ended.answer)
            self.add(follow_ups, now)
            concurrency_keys.admit(self, job.function, job.share, now)
            if ended.state in FINAL:
                self.notify(f"ended {job.id}")
                if job.parent:  # only a handler can submit a child job
                    parents.wake_parent(self, job.id, now)
            return True

    def cancel(self, id: str, now: float) -> bool:
        """See `cancellation.cancel`."""
        return cancellation.cancel(self, id, now)

    def is_cancel_requested(self, id: str) -> bool:
        """Whether cancellation of a running job was requested. Locks the job's row."""
        return any(row.unwanted for row in self.execute(_select_unwanted, id=id))

    def unless_superseded(self, job: Job, ended: Transition) -> Transition:
        """Return `ended`, or a cancellation if it is a retry that a successor replaces."""
        if not job.debounce or ended.state != State.WAITING:
            return ended
        query = sa.select(_c.id).where(_c.id == job.id, _c.is_superseded, ~_is_halfway)
        with self.transaction() as connection:
            if connection.scalar(query.where(_has_step_in_backoff) if ended.is_paused else query):
                return Transition(State.CANCELLED, failures=ended.failures)
            return ended

    def locked(self, id: str) -> Job | None:
        """Lock a job's row until the commit, and return the job without its body and result."""
        return next((Job(*row) for row in self.execute(_locked, id=id)), None)

    def wake_paused(self, id: str, now: float) -> None:
        parents.wake_paused(self, id, now)

    def record_progress(self, id: str, progress: str) -> None:
        self.execute(_update_job, of_id=id, progress=progress)

    def record_version(self, id: str, *, is_canary: bool) -> None:
        self.execute(_update_job, of_id=id, is_in_canary=is_canary)

    def unsafe_to_restart(self, ids: Sequence[str], *, are_named: bool) -> dict[str, str]:
        """Return the finished jobs that a retry skips, each with its reason.

        A `superseded` job would overwrite the work of a later one with its debounce key. One that
        is `too_large` has had its effect. Only a person who names such a job may repeat it, or
        bring a superseded workflow that is halfway to its end.
        """
        is_too_large = _c.error.contains(f'"exception_type": "{RESULT_TOO_LARGE}"')
        ended = (_c.id.in_(ids), _c.state.in_(FINAL))
        debounced = sa.select(
            _c.id, _c.function, _c.caller, _c.debounce, _c.created_at, _c.is_superseded
        ).where(*ended, _c.debounce != "")
        reasons = {}
        with self.transaction() as connection:
            if are_named:
                debounced = debounced.where(~_is_halfway | (_c.state == State.DONE))
            else:
                too_large = connection.scalars(sa.select(_c.id).where(*ended, is_too_large))
                reasons = dict.fromkeys(too_large, "too_large")
            for row in connection.execute(debounced).all():
                # The mark alone isn't enough, because `restart` clears it.
                job = NewJob(row.function, id=row.id, caller=row.caller, debounce=row.debounce)
                later = (IS_UNSUPERSEDED, *_same_debounce_key(job), _c.created_at > row.created_at)
                if row.is_superseded or connection.scalar(sa.select(_c.id).where(*later).limit(1)):
                    reasons[row.id] = "superseded"
        return reasons

    def restart(self, ids: Sequence[str], now: float) -> int:
        """Requeue finished jobs, and return how many.

        Completed steps are kept. A failed or cancelled step runs again, unless the handler has
        moved past it. Only a replay can tell that for a step in a branch, so it is just marked.
        A job that older code has stopped may go on in that code. A start time in the future stays.
        """
        has_unasked_patch = _c.error.contains(f'"exception_type": "{UNASKED_PATCH}"')
        is_delayed = _c.started_at.is_(None) & (_c.due_at > now)
        values = {
            "state": State.WAITING, "due_at": sa.case((is_delayed, _c.due_at), else_=now),
            "is_due": ~(HAS_CONCURRENCY_KEY | is_delayed),
            "attempt": _c.attempt + 1, "answer_http": "", "answer_id": "", "is_handled": False,
            "failures": 0, "answer": None, "error": "", "ended_at": None, "expires_at": None,
            "is_paused": False, "awaits": "", "is_superseded": False, "awaits_predecessor": False,
            "patch_checks": sa.case((has_unasked_patch, "{}"), else_=_c.patch_checks),
        }  # fmt: skip
        ended = (_c.id.in_(ids), _c.state.in_(FINAL))
        with self.transaction() as connection:
            bodies.release(self, _reference.in_(sa.select(_c.id, _c.answer_id).where(*ended)))
            connection.execute(steps.delete().where(_of_jobs(*ended), _must_rerun))
            unsuccessful = (steps.c.state == State.DEAD) | steps.c.is_cancelled
            connection.execute(
                steps.update().where(_of_jobs(*ended), unsuccessful).values(may_rerun=True)
            )
            return connection.execute(jobs.update().where(*ended).values(**values)).rowcount

    def remove(self, ids: Sequence[str]) -> int:
        """Remove finished jobs, and return how many."""
        ended = (_c.id.in_(ids), _c.state.in_(FINAL))
        # A failed child is kept longer than its parent, and `tree_retry` must still skip it.
        is_given_up = (steps.c.state == State.DEAD) | _of_jobs(*ended, _c.state == State.CANCELLED)
        handled = sa.select(steps.c.child).where(_of_jobs(*ended), HAS_CHILD, is_given_up)
        with self.transaction() as connection:
            for batch in batched(connection.scalars(handled).all(), REMOVE_BATCH_SIZE):  # noqa: B911
                connection.execute(jobs.update().where(_c.id.in_(batch)).values(is_handled=True))
            connection.execute(steps.delete().where(_of_jobs(*ended)))
            bodies.release(self, body_references.c.job.in_(sa.select(_c.id).where(*ended)))
            return connection.execute(jobs.delete().where(*ended)).rowcount

    def remove_old(self, before: float, *, is_dead: bool = False) -> int:
        """Delete up to `REMOVE_BATCH_SIZE` jobs that ended before a time, and return how many.

        Deletes dead and lost jobs if `is_dead`, and successful and cancelled jobs otherwise.
        """
        old = sa.select(_c.id).where(IS_DEAD if is_dead else IS_DONE, _c.ended_at < before)
        with self.transaction() as connection:
            # Fetch the IDs first: in PostgreSQL, a subquery could select different jobs in each
            # statement of `remove`.
            ids = connection.scalars(old.order_by(_c.ended_at).limit(REMOVE_BATCH_SIZE)).all()
            return self.remove(ids)

    def done_sizes(self, before: float) -> list[tuple[float, int]]:
        """Return (end time, bytes) for the latest batch of successful or cancelled jobs."""
        query = sa.select(_c.ended_at, ROW_OVERHEAD_BYTES + _c.size).where(
            IS_DONE, _c.ended_at < before
        )
        with self.transaction() as connection:
            rows = connection.execute(query.order_by(_c.ended_at.desc()).limit(SCAN_BATCH_SIZE))
            return [(row[0], row[1]) for row in rows]

    def trim(self, caller: str, max_bytes: int) -> int:
        """Delete a caller's oldest finished jobs until all its jobs fit into `max_bytes`.

        Deletes at most `REMOVE_BATCH_SIZE` jobs, and returns the bytes still in use.
        """
        size = ROW_OVERHEAD_BYTES + _c.size
        with self.transaction() as connection:
            used = sa.select(sa.func.sum(size)).where(_c.caller == caller)
            total = int(connection.execute(used).scalar() or 0)
            old: list[Any] = []
            for state in FINAL if total > max_bytes else ():
                query = sa.select(_c.created_at, _c.id, size.label("bytes"))
                query = query.where(_c.caller == caller, _c.state == state)
                old += connection.execute(
                    query.order_by(_c.created_at).limit(REMOVE_BATCH_SIZE)
                ).all()
            ids = []
            for row in sorted(old)[:REMOVE_BATCH_SIZE]:
                if total <= max_bytes:
                    break
                ids.append(row.id)
                total -= row.bytes
            self.remove(ids)
            return total

    # Reading

    def get(self, id: str, *, with_input: bool = True) -> Job | None:
        """Return a job. Without `with_input`, `body` may have only the start of its input."""
        with self.transaction():
            rows = self.execute(_select_job, id=id)
            return self._whole(Job(*rows[0]), with_input=with_input) if rows else None

    def _whole(self, job: Job, *, with_input: bool = True) -> Job:
        """Return the job with all of its input and result."""
        if job.body_id and with_input:
            job = job._replace(body=self._read_body(job.body_id))
        return job._replace(answer=self._read_body(job.answer_id)) if job.answer_id else job

    def _read_body(self, id: str) -> bytes:
        if (data := bodies.read(self, id)) is None:
            raise QueueFull("the job has just been removed or retried", hint="Try again.")
        return data

    def options(self, id: str) -> tuple[NewJob, float] | None:
        """Return a job's options, without its body, and when it was submitted.

        `due_at` is 0 if the job's start time may have been overwritten since.
        """
        names = NewJob._fields[2:]
        is_rescheduled = (_c.attempt > 1) | HAS_CONCURRENCY_KEY | _c.awaits_predecessor
        columns = (_c.function, _c.created_at, is_rescheduled.label("is_rescheduled"))
        query = sa.select(*columns, *(_c[name] for name in names))
        with self.transaction() as connection:
            if (row := connection.execute(query.where(_c.id == id)).first()) is None:
                return None
        job = NewJob(row.function, b"", **{name: getattr(row, name) for name in names})
        return job._replace(due_at=0.0) if row.is_rescheduled else job, row.created_at

    def with_key(self, key: str) -> list[Job]:
        """Return the jobs with this idempotency key, of any caller and function."""
        query = sa.select(*_job_columns).where(HAS_IDEMPOTENCY_KEY, _c.idempotency_key == key)
        with self.transaction():
            return [*map(self._whole, self._select(query.limit(100)))]

    def duplicate_of(self, job: NewJob) -> Job | None:
        """Return the stored job that this one duplicates, or None."""
        matches = self._select(_select_duplicate(job).with_only_columns(*_job_columns))
        return self._whole(matches[0]) if matches else None

    def replaced_by(self, job: NewJob) -> list[str]:
        """Return the IDs of the jobs that this job's debounce key would cancel."""
        if not job.debounce:
            return []
        with self.transaction() as connection:
            self.lock()  # otherwise, two concurrent submissions wouldn't see each other
            query = sa.select(_c.id).where(IS_DEBOUNCED, *_same_debounce_key(job), _is_replaceable)
            return [*connection.scalars(query.with_for_update())]

    def dispatched_before(self, job: NewJob) -> list[Job]:
        """Return the jobs with this job's debounce key whose call a router should not start."""
        if not job.debounce:
            return []
        query = sa.select(*_without_bodies).where(IS_RUNNING, *_same_debounce_key(job))
        return self._select(query.where(_is_replaceable))

    def awaiting(self) -> dict[str, int]:
        """Return the number of jobs that are waiting for a signal, by function."""
        query = sa.select(_c.function, sa.func.count()).where(AWAITS_SIGNAL).group_by(_c.function)
        with self.transaction() as connection:
            return {row[0]: int(row[1]) for row in connection.execute(query)}

    def ls(
        self,
        *,
        function: str = "",
        state: str = "",
        caller: str | None = None,
        limit: int = 100,
        body_prefix_bytes: int = 0,
        one_per_group: bool = False,
    ) -> list[Job]:
        """Return the newest jobs, without results. A `caller` of None matches all callers.

        Bodies are truncated to `body_prefix_bytes`, or omitted if that is 0.
        """
        body = sa.func.coalesce(
            sa.func.substr(_c.body, 1, body_prefix_bytes), b"", type_=sa.LargeBinary
        )
        columns = (
            body if body_prefix_bytes and column.name == "body" else column
            for column in _without_bodies
        )
        query = sa.select(*columns).where(*_filters(function, caller))
        if one_per_group:
            query = query.where(_c.group_index == 0)
        query = query.order_by(_c.created_at.desc()).limit(limit)
        matches = []
        with self.transaction():
            # One query per state, because all indexes begin with the state.
            for listed_state in [state] if state else State:
                matches += self._select(query.where(_c.state == listed_state))
        return sorted(matches, key=lambda job: -job.created_at)[:limit]

    def ids(self, function: str, state: str, *, caller: str | None = None) -> list[str]:
        """Return the IDs of a function's jobs in a state. A `caller` of None matches all."""
        filters = (_c.function == function, _c.state == state, *_filters("", caller))
        query = sa.select(_c.id).where(*filters)
        with self.transaction() as connection:
            return [*connection.scalars(query)]

    def count(self, *, function: str = "", caller: str | None = None) -> dict[str, int]:
        """Return the number of jobs in each state. A `caller` of None matches all callers."""
        query = sa.select(_c.state, sa.func.count()).where(*_filters(function, caller))
        with self.transaction() as connection:
            counts = {row[0]: int(row[1]) for row in connection.execute(query.group_by(_c.state))}
        return {state: counts.get(state, 0) for state in State}

    def failed_by_function(self) -> Counter[str]:
        """Count the `latest_failures` by function."""
        # Unauthorized jobs don't reflect the function's health.
        return Counter(name for name, _ in self.latest_failures(unauthorized=False))

    def latest_failures(self, *, unauthorized: bool) -> list[tuple[str, float]]:
        """Return the function and end time of the latest `SCAN_BATCH_SIZE` failed jobs.

        A function that has only older ones adds some of those, so that it never appears to have
        none. `unauthorized` selects either the jobs that were refused because of their key, or the
        others.
        """
        failed = sa.select(_c.function, _c.ended_at).where(
            IS_DEAD, IS_UNAUTHORIZED if unauthorized else ~IS_UNAUTHORIZED
        )
        latest = failed.where(ANY_END_TIME).order_by(_c.ended_at.desc()).limit(SCAN_BATCH_SIZE)
        with self.transaction() as connection:
            rows = [*connection.execute(latest)]
            if len(rows) == SCAN_BATCH_SIZE:
                functions = connection.scalars(distinct_values(_c.function))
                for function in {*functions} - {row.function for row in rows}:
                    older = failed.where(_c.function == function).limit(_MAX_OLDER_FAILURES)
                    rows += connection.execute(older)
        return [(name, at) for name, at in rows]

    def failed_at(self, function: str, ended_at: float, *, unauthorized: bool) -> Job | None:
        """Return the job, without its bodies, that is behind an entry of `latest_failures`."""
        query = sa.select(*_without_bodies).where(
            IS_DEAD,
            IS_UNAUTHORIZED if unauthorized else ~IS_UNAUTHORIZED,
            _c.ended_at == ended_at,
            _c.function == function,
        )
        return next(iter(self._select(query.limit(1))), None)

    def _select(self, query: sa.Select[*tuple[Any, ...]]) -> list[Job]:
        with self.transaction() as connection:
            return [Job(*row) for row in connection.execute(query)]

    def _add(self, job: NewJob, now: float, stored: dict[int, bodies.Placed]) -> str:
        """`stored` has the large inputs that this transaction has stored, by their identity."""
        due_at = job.due_at or now
        identity = builtins.id(job.body)
        body = stored.get(identity) or bodies.place(self, job.body)
        values = job._asdict() | {
            "body": body.inline, "body_id": body.id,
            "id": job.id or secrets.token_hex(16), "due_at": due_at,
            "is_due": due_at <= now and not job.share,
            "idempotency_key": job.idempotency_key or None, "size": len(job.body),
            "state": State.WAITING, "attempt": 1, "failures": 0, "routers": "{}",
            "answer_type": "", "answer_http": "", "error": "", "created_at": now,
        }  # fmt: skip
        with self.transaction() as connection:
            id: str | None = None
            while id is None:  # retry if the conflicting job was deleted in the meantime
                id = next((row.id for row in self.execute(self._insert, **values)), None)
                if id and body.id and identity not in stored:
                    bodies.insert(self, body.id, job.body)
                    stored[identity] = body
                if id:
                    bodies.refer(self, id, body.id, job.body)
                if id and job.debounce:
                    self._supersede(job._replace(id=id), now)
                id = id or connection.execute(_select_duplicate(job)).scalar()
            return id

    def _supersede(self, job: NewJob, now: float) -> None:
        """Cancel the waiting jobs that this job replaces, and mark all earlier ones."""
        mark = jobs.update().where(*_same_debounce_key(job)).values(is_superseded=True)
        with self.transaction() as connection:
            self.lock()
            # Running jobs first: another process may be about to put one into its backoff.
            connection.execute(mark.where(IS_RUNNING))
            for id in self.replaced_by(job):
                self.cancel(id, now)
            connection.execute(mark.where(IS_UNSUPERSEDED))


def _of_jobs(*conditions: sa.ColumnElement[bool]) -> sa.ColumnElement[bool]:
    return steps.c.job.in_(sa.select(_c.id).where(*conditions))


def _filters(function: str, caller: str | None) -> list[sa.ColumnElement[bool]]:
    """Return filters for a list of a function's and a caller's jobs. "" and None match all."""
    filters = [_c.function == function] if function else []
    if caller is not None:
        filters.append(_c.caller == caller)
    if caller == "":
        filters.append(~_c.is_joint)
    return filters


def _same_debounce_key(job: NewJob) -> list[sa.ColumnElement[bool]]:
    same_scope = (_c.function == job.function, _c.caller == job.caller)
    return [_c.debounce == job.debounce, *same_scope, _c.id != job.id]


def _select_duplicate(job: NewJob) -> sa.Select[str]:
    key = (_c.caller == job.caller, _c.idempotency_key == job.idempotency_key, HAS_IDEMPOTENCY_KEY)
    return sa.select(_c.id).where(
        sa.or_(
            _c.id == job.id,
            sa.and_(_c.function == job.function, *key),
            sa.and_(_c.function == job.function, _c.source == job.source, IS_DERIVED),
        )
    )


_other = steps.alias()
_has_later_step = sa.exists().where(
    _other.c.job == steps.c.job, steps.c.position > 0, _other.c.position > steps.c.position
)
#: The step of a child stays, because it links the two jobs.
_must_rerun = (steps.c.state == State.RUNNING) | sa.and_(
    steps.c.state == State.DEAD, steps.c.kind != "child", ~_has_later_step
)
