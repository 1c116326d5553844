"""Queries on job ownership. A job stores its key's name, and runs with that key's permissions."""

from __future__ import annotations

from collections.abc import Sequence

import sqlalchemy as sa

from funker.jobs.db.schema import HAS_IDEMPOTENCY_KEY, jobs
from funker.jobs.queue.store import IS_UNAUTHORIZED, State, Store

_c = jobs.c


def ids_of(store: Store, key: str) -> list[str]:
    """Return the IDs of all jobs that a key owns."""
    with store.transaction() as connection:
        return [*connection.scalars(sa.select(_c.id).where(_c.caller == key))]


def dependents(store: Store, key: str, *, refused_since: float) -> list[str]:
    """Return the IDs of a key's unfinished and recently unauthorized jobs, oldest first."""
    is_refused = sa.and_(_c.state == State.DEAD, _c.ended_at >= refused_since, IS_UNAUTHORIZED)
    needs_key = sa.or_(_c.state.in_([State.WAITING, State.RUNNING]), is_refused)
    query = sa.select(_c.id).where(_c.caller == key, needs_key).order_by(_c.created_at)
    with store.transaction() as connection:
        return [*connection.scalars(query)]


def functions_to_call(store: Store, ids: Sequence[str]) -> set[str]:
    """Return the functions that these jobs may still call: those of unfinished or failed jobs."""
    may_run = _c.state.not_in([State.DONE, State.CANCELLED])
    with store.transaction() as connection:
        return {*connection.scalars(sa.select(_c.function).where(_c.id.in_(ids), may_run))}


def transfer(store: Store, ids: Sequence[str], key: str) -> int:
    """Transfer jobs to another key, and return how many changed owner.

    A job loses its idempotency key if the new owner has already used it for the same function.
    """
    other = jobs.alias()
    is_taken = sa.exists().where(
        other.c.function == _c.function,
        other.c.caller == key,
        other.c.idempotency_key == _c.idempotency_key,
    )
    changed = 0
    with store.transaction() as connection:
        for id in ids:  # one by one, because two of them may have the same idempotency key
            update = jobs.update().where(_c.id == id, _c.caller != key)
            connection.execute(
                update.where(HAS_IDEMPOTENCY_KEY, is_taken).values(idempotency_key=None)
            )
            changed += connection.execute(update.values(caller=key)).rowcount
    return changed
