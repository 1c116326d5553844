"""Stores the jobs of events, one per event and subscriber.

Publishers choose an event's `source` and `id`, so a stored job with the same key isn't necessarily
a duplicate.
"""

from __future__ import annotations

import hashlib
import json
import secrets
from collections.abc import Sequence

from funker.jobs.queue.store import Job, NewJob, State, Store
from funker.protocol.errors import Unauthorized


def add(store: Store, jobs: Sequence[NewJob], now: float) -> list[str]:
    """Atomically add the jobs, skipping duplicates. Returns the new or existing ID of each."""
    new = [job._replace(id=secrets.token_hex(16)) for job in jobs]
    with store.transaction():
        ids = store.add(new, now)
        return [
            id if id == job.id else _resolve_conflict(store, job, id, now)
            for job, id in zip(new, ids, strict=True)
        ]


def _resolve_conflict(store: Store, job: NewJob, existing_id: str, now: float) -> str:
    existing = store.locked(existing_id)
    if existing is None:  # deleted in the meantime
        return existing_id
    if _identity(existing) != _identity(job):
        # A key collision: source `a#b` with ID `c`, and source `a` with ID `b#c`. The digest can't
        # collide with an ordinary key, because those all contain `#`.
        digest = hashlib.sha256(json.dumps(_identity(job)).encode()).hexdigest()
        job = job._replace(source=f"event:{digest}")
    elif existing.caller != job.caller and _is_unauthorized(existing):
        # A publisher that may not call the subscriber must not suppress the events of others.
        store.remove([existing_id])
    else:
        return existing_id
    return add(store, [job], now)[0]


def _identity(job: Job | NewJob) -> tuple[str, str]:
    headers = dict(json.loads(job.http)["headers"])
    return headers["ce-source"], headers["ce-id"]


def _is_unauthorized(job: Job) -> bool:
    """Whether the router rejected the job's first call as unauthorized, so nothing has run."""
    failed_first_attempt = job.state == State.DEAD and job.attempt == 1
    return failed_first_attempt and json.loads(job.error)["code"] == Unauthorized.code
