"""Jobs that belong to the command line or to the shared key, when it isn't known to which.

Up to release 0.4.0, both stored their jobs without a `caller`, so no migration can tell them apart.
Such a job is joint:

- The idempotency and debounce keys of both still apply to it.
- The shared key finds it by its ID or its idempotency key, but not in any list.
- Its callback is joint, too, because that has its result.
"""

from __future__ import annotations

import sqlalchemy as sa

from funker.jobs.db.schema import HAS_IDEMPOTENCY_KEY, IS_UNSUPERSEDED, jobs
from funker.jobs.queue.store import FINAL, NewJob, Store
from funker.protocol.key_permissions import CONTROL

_c = jobs.c


def with_owner(store: Store, job: NewJob) -> NewJob:
    """Make a job of the command line joint if it repeats a joint job, or must replace one."""
    if job.caller != CONTROL:
        return job
    same_keys: list[tuple[sa.ColumnElement[bool], ...]] = []
    if job.idempotency_key:
        same_keys.append((HAS_IDEMPOTENCY_KEY, _c.idempotency_key == job.idempotency_key))
    if job.debounce:
        same_keys.append((IS_UNSUPERSEDED, _c.debounce == job.debounce, _c.state.not_in(FINAL)))
    joint = sa.exists().where(_c.function == job.function, _c.caller == "", _c.is_joint)
    with store.transaction() as connection:
        has_match = any(connection.scalar(sa.select(joint.where(*each))) for each in same_keys)
    return job._replace(caller="", is_joint=True) if has_match else job
