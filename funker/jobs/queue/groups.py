"""The queries for groups: jobs that were submitted together, one for each input of a map.

A group has no row of its own. Each *member* has the group's ID and size, and its own index. So
members are retried, moved, transferred and deleted like all other jobs.

Invariants:
- A group's ID depends on its owner, so no other key can add a member.
- Members are submitted in several requests. One that is absent is *missing* only once the
  submission has stalled. Until then it counts as waiting.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Iterable
from hashlib import blake2b
from typing import Any, NamedTuple

import sqlalchemy as sa

from funker.jobs.db.schema import IS_IN_GROUP, jobs
from funker.jobs.queue import serialize
from funker.jobs.queue.store import FINAL, Job, State, Store

#: A submission has stalled if its last member is this old. It outlasts a request's deadline.
SUBMISSION_TIMEOUT_S = 120.0
#: Limits on one page of results. A single larger result gets a page of its own.
PAGE_SIZE = 500
PAGE_BYTES = 2 * 1024 * 1024

_c = jobs.c


class Group(NamedTuple):
    id: str
    size: int
    #: The owner whose members the caller may see, or None for all.
    owner: str | None


def id_of(owner: str, function: str, key: str) -> str:
    return blake2b(json.dumps([owner, function, key]).encode(), digest_size=16).hexdigest()


def first_member(store: Store, id: str) -> str | None:
    """Return the ID of the stored member with the lowest index."""
    query = sa.select(_c.id).where(IS_IN_GROUP, _c.group_id == id).order_by(_c.group_index)
    with store.transaction() as connection:
        first: str | None = connection.scalar(query.limit(1))
        return first


def member_ids(store: Store, group: Group, states: Collection[str]) -> list[str]:
    query = sa.select(_c.id, _c.state).where(*_visible(group)).order_by(_c.group_index)
    with store.transaction() as connection:
        return [id for id, state in connection.execute(query) if state in states]


def describe(store: Store, first: Job, now: float) -> dict[str, Any]:
    """Return a group's status, in the form of a job's. `group` counts the members by state."""
    of_group = (IS_IN_GROUP, _c.group_id == first.group_id)
    query = sa.select(_c.state, sa.func.count(), sa.func.max(_c.ended_at)).where(*of_group)
    with store.transaction() as connection:
        rows = connection.execute(query.group_by(_c.state)).all()
    counts = Counter({state: count for state, count, _ in rows})
    if absent := max(first.group_size - counts.total(), 0):
        counts["missing" if _has_stalled(store, first.group_id, now) else State.WAITING] += absent
    state = _state(counts, first.group_size)
    ended_at = max((row[2] or 0.0 for row in rows), default=now) if state in FINAL else None
    others = [f"{count} {name}" for name, count in counts.items() if name != State.DONE]
    status = serialize.describe(first._replace(group_id="", error="", idempotency_key=""))
    return status | {
        "id": first.group_id,
        "state": state,
        "ended_at": serialize.format_time(ended_at),
        "awaits": "",
        "progress": None,
        "says": ", ".join((f"{counts[State.DONE]} of {first.group_size} done", *sorted(others))),
        "group": {"size": first.group_size, **{name: counts[name] for name in (*State, "missing")}},
    }


def _state(counts: Counter[str], size: int) -> State:
    if counts[State.WAITING] == size:
        return State.WAITING
    if counts[State.WAITING] or counts[State.RUNNING]:
        return State.RUNNING
    if counts[State.CANCELLED]:
        return State.CANCELLED
    return State.DONE if counts[State.DONE] >= size else State.DEAD


def results_from(store: Store, group: Group, start: int, now: float) -> list[dict[str, Any]]:
    """Return a page of results in the order of the inputs, up to the first unfinished member."""
    indexes = range(start, min(start + PAGE_SIZE, group.size))
    in_page = (_c.group_index >= indexes.start, _c.group_index < indexes.stop)
    query = sa.select(_c.group_index, _c.id, _c.state, _c.size).where(*_visible(group), *in_page)
    with store.transaction() as connection:
        members = {row.group_index: row for row in connection.execute(query)}
    is_complete = len(members) == len(indexes) or _has_stalled(store, group.id, now)
    page = []
    for index in indexes:
        member = members.get(index)
        if not (member.state in FINAL if member else is_complete):
            break
        page.append((index, member.id, member.size) if member else (index, "", 0))
    return _results(store, page)


def results_after(store: Store, group: Group, after: tuple[float, int]) -> list[dict[str, Any]]:
    """Return a page of results in the order in which they ended, after this time and index.

    Times aren't in the order of commits, so a reader must finally ask for those that it lacks.
    """
    order = (_c.ended_at, _c.group_index)
    query = sa.select(_c.group_index, _c.id, _c.size).where(*_visible(group))
    query = query.where(sa.tuple_(*order) > sa.tuple_(*map(sa.literal, after))).order_by(*order)
    with store.transaction() as connection:
        return _results(store, [(*row,) for row in connection.execute(query.limit(PAGE_SIZE))])


def has_unfinished(store: Store, group: Group) -> bool:
    query = sa.select(_c.id).where(*_visible(group), _c.ended_at.is_(None)).limit(1)
    with store.transaction() as connection:
        return connection.scalar(query) is not None


def _results(store: Store, members: Iterable[tuple[int, str, int]]) -> list[dict[str, Any]]:
    """Read the results of members, each given by its index, ID and size, until a page is full."""
    results: list[dict[str, Any]] = []
    total = 0
    for index, id, size in members:
        job = store.get(id, with_input=False) if id else None
        total += size + len(job.error if job else "")
        if (results and total > PAGE_BYTES) or (job and job.state not in FINAL):
            break
        if job:
            fields = {"id": id, "function": job.function, "ended_at": job.ended_at}
            results.append({"index": index, **fields, **serialize.result(job)})
        else:
            message = f"the input {index} has no job: it was deleted, or its submitter has stopped"
            failure = {"code": "cancelled", "message": message}
            results.append({"index": index, "id": "", "ended_at": 0.0, "failure": failure})
    return results


def _has_stalled(store: Store, id: str, now: float) -> bool:
    query = sa.select(_c.created_at).where(IS_IN_GROUP, _c.group_id == id)
    with store.transaction() as connection:
        last = connection.scalar(query.order_by(_c.group_index.desc()).limit(1))
    return bool(now > (last or 0.0) + SUBMISSION_TIMEOUT_S)


def _visible(group: Group) -> list[sa.ColumnElement[bool]]:
    # With the bare column, SQLite would read all of the owner's jobs through another index.
    of_owner = [] if group.owner is None else [_c.caller.concat("") == group.owner]
    return [IS_IN_GROUP, _c.group_id == group.id, *of_owner]
