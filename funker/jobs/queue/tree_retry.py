"""Retries jobs together with their parents and children.

A parent has *handled* a child's failure if it has gone on after getting it, as with a compensation.

Invariants:
- The retry of a child whose parent is dead begins at the parent, so the order of retries doesn't
  matter.
- A child whose failure is handled never runs again, unless a person insists.
- Only a replay can tell whether a parent's later steps were a reaction to a failure. Such a child
  is *deferred*: it runs again if its parent is suspended to wait for it (`restart_awaited`).
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import batched
from typing import Any

import sqlalchemy as sa

from funker.jobs.db.schema import HAS_CHILD, IS_UNSEEN, jobs, steps
from funker.jobs.queue import parents, step_rows
from funker.jobs.queue.children.child_waits import UNAWAITED
from funker.jobs.queue.step_rows import RETRIES_CHILD, Step
from funker.jobs.queue.steps import unsafe_after_timeout
from funker.jobs.queue.store import FINAL, Job, State, Store
from funker.protocol.retry_policy import CallPolicy

#: The outcomes of a job that isn't skipped.
RETRIED = ("restarted", "deferred")
#: Maximum number of IDs in one query.
_BATCH_SIZE = 1000
_FAILED = FINAL - {State.DONE}
_grandchild = steps.alias()
_has_children = sa.exists().where(_grandchild.c.job == jobs.c.id, _grandchild.c.child != "")
#: The children that a retry may change, or whose own children it may.
_select_children = (
    sa.select(steps.c.job, steps.c.name, steps.c.state, steps.c.sequence, jobs.c.id)
    .add_columns(jobs.c.state.label("child_state"))
    .join(jobs, jobs.c.id == steps.c.child)
    .where(HAS_CHILD, jobs.c.state.in_(_FAILED) | ((jobs.c.state == State.DONE) & _has_children))
)


class TreeRetry:
    """One request to retry jobs. It may span several transactions."""

    def __init__(
        self,
        policies: Mapping[str, CallPolicy],
        *,
        named: Collection[str] = (),
        owner: str | None = None,
        is_forced: bool = False,
        forced: Collection[str] = (),
    ) -> None:
        """`named` are the jobs that a person has checked, so that they may repeat an effect.

        The retry extends only to parents of the `owner`, or to all if that is None. If it
        `is_forced`, a named child runs again although its failure is handled. So do the `forced`.
        """
        self._policies = policies
        self._named = set(named)
        self._owner = owner
        self._forced = {*forced, *(named if is_forced else ())}
        #: By job ID: `restarted`, `deferred`, or the reason why the job is skipped.
        self.outcomes: dict[str, str] = {}
        self._last_begun_after: dict[str, int] = {}

    def run(self, store: Store, ids: Sequence[str], now: float) -> dict[str, str]:
        """Retry these jobs and their trees, and return the `outcomes` of all affected jobs."""
        self.outcomes = {}
        self._last_begun_after = {}
        roots = {}
        for job in map(store.locked, ids):
            if job and job.state in FINAL and (root := self._root(store, job, now)):
                roots[root.id] = root
        safe = self._without_unsafe(store, {id: root.state for id, root in roots.items()})
        for is_cancelled in (False, True):
            selected = [id for id in safe if (roots[id].state == State.CANCELLED) == is_cancelled]
            self.restart(store, selected, now, was_cancelled=is_cancelled)
        return self.outcomes

    def _root(self, store: Store, job: Job, now: float) -> Job | None:
        """Return the job at which the retry of this one begins. None if it has none."""
        root = job
        visited = {job.id}  # idempotency keys can make a job its own descendant
        while root.state != State.DONE and (step := step_rows.of_child(store, root.id)):
            if (parent := store.locked(step.job)) is None or parent.id in visited:
                break
            if parent.state == State.DEAD and self._owner in (None, parent.caller):
                root = parent
                visited.add(root.id)
            elif parent.state not in FINAL and step.option(RETRIES_CHILD, default=False):
                self.outcomes[job.id] = "deferred"
                return None
            elif not self._is_handled(store, parent, step):
                if step.state == State.DEAD:  # the parent has to read the outcome again
                    step_rows.put(store, step, step._replace(may_rerun=True))
                    store.wake_paused(parent.id, now)
                break
            else:
                return self._if_forced(job)
        return self._if_forced(job) if root.is_handled else root

    def _if_forced(self, job: Job) -> Job | None:
        """Return a job whose failure is handled, if it must run again all the same."""
        if job.id in self._forced:
            return job
        self.outcomes[job.id] = "handled"
        return None

    def _is_handled(self, store: Store, parent: Job, step: Step) -> bool:
        if parent.state == State.CANCELLED:
            return True
        if parent.state in (State.DONE, State.RUNNING):
            return step.state == State.DEAD
        return self._has_gone_on(store, parent.id, step.sequence)

    def _has_gone_on(self, store: Store, id: str, sequence: int) -> bool:
        """Whether a job has begun an operation after it has seen the outcome with this number."""
        if id not in self._last_begun_after:
            latest = sa.select(sa.func.max(steps.c.begun_after)).where(steps.c.job == id)
            with store.transaction() as connection:
                self._last_begun_after[id] = connection.scalar(latest) or 0
        return 0 < sequence <= self._last_begun_after[id]

    def _without_unsafe(self, store: Store, states: Mapping[str, str]) -> list[str]:
        """Return the IDs of the jobs that may run again, and note why the others may not."""
        skipped = store.unsafe_to_restart([*self._named.intersection(states)], are_named=True)
        for ids in batched((id for id in states if id not in self._named), _BATCH_SIZE):  # noqa: B911
            skipped |= store.unsafe_to_restart(ids, are_named=False)
            lost = {id for id in ids if states[id] == State.LOST}
            timed_out = unsafe_after_timeout(store, ids, self._policies)
            skipped |= dict.fromkeys(lost | timed_out, "may_have_run")
        self.outcomes |= skipped
        return [id for id in states if id not in skipped]

    def restart(
        self, store: Store, ids: Sequence[str], now: float, *, was_cancelled: bool = False
    ) -> None:
        """Restart jobs, and then one generation of their failed descendants after the other."""
        to_restart = generation = [*ids]
        visited = set(ids)
        while generation:
            for batch in batched(to_restart, _BATCH_SIZE):  # noqa: B911
                store.restart(batch, now)
            self.outcomes |= dict.fromkeys(to_restart, "restarted")
            rows = [row for row in _children(store, generation) if row.id not in visited]
            visited.update(row.id for row in rows)
            generation = [row.id for row in rows if row.child_state == State.DONE]
            failed = {
                row.id: row
                for row in rows
                # A parent that stays done has handled the failures that it got.
                if row.child_state != State.DONE
                and (row.job in self.outcomes or row.state != State.DEAD)
            }
            to_restart = []
            for id in self._without_unsafe(store, {id: failed[id].child_state for id in failed}):
                row = failed[id]
                # The parent itself may have cancelled the child, as the loser of a race.
                is_wanted = row.child_state != State.CANCELLED or was_cancelled or id in self._named
                if is_wanted and not self._has_gone_on(store, row.job, row.sequence):
                    to_restart.append(id)
                elif row.job in self.outcomes:
                    self._defer(store, row.job, row.name)
            generation += to_restart

    def _defer(self, store: Store, id: str, name: str) -> None:
        if step := step_rows.find(store, id, name):
            options = json.loads(step.options or "{}") | {RETRIES_CHILD: True}
            # Without a due time, a step that hasn't got the failure yet doesn't get it.
            step_rows.put(store, step, step._replace(options=json.dumps(options), until=None))
            self.outcomes[step.child] = "deferred"


def _children(store: Store, ids: Sequence[str]) -> list[Any]:
    with store.transaction() as connection:
        return [
            row
            for batch in batched(ids, _BATCH_SIZE)  # noqa: B911
            for row in connection.execute(_select_children.where(steps.c.job.in_(batch)))
        ]


def restart_awaited(store: Store, id: str, now: float, policies: Mapping[str, CallPolicy]) -> None:
    """Restart the deferred children for which a job has just been suspended."""
    is_awaited = (steps.c.job == id, IS_UNSEEN, steps.c.wait_group != UNAWAITED)
    query = sa.select(steps.c.name).where(*is_awaited, steps.c.options.contains(RETRIES_CHILD))
    with store.transaction() as connection:
        for name in connection.scalars(query).all():
            step = step_rows.find(store, id, name)
            if step and step.option(RETRIES_CHILD, default=False):
                options = json.loads(step.options) | {RETRIES_CHILD: False}
                step_rows.put(store, step, step._replace(options=json.dumps(options)))
                if (child := store.locked(step.child)) and child.state in _FAILED:
                    was_cancelled = child.state == State.CANCELLED
                    TreeRetry(policies).restart(store, [child.id], now, was_cancelled=was_cancelled)
                elif child is None or child.state == State.DONE:
                    parents.wake_parent(store, step.child, now)


def summary(outcomes: Mapping[str, str], selected: Iterable[str]) -> dict[str, int]:
    """Count the outcomes, as in `jobs_admin_api.Retried`."""
    retried = [id for id in selected if outcomes.get(id) in RETRIED]
    counts = Counter(outcomes.values())
    counts["relatives"] = counts.pop("restarted", 0)
    counts["relatives"] -= sum(outcomes[id] == "restarted" for id in retried)
    return {"retried": len(retried), **+counts}
