"""The recorded answers of `funker.patched`, by job. The first answer for a name wins.

They are stored beside the steps, so code without the call replays a job as if they didn't exist.
Callers lock the job's row and stay within one transaction.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import sqlalchemy as sa

from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import jobs
from funker.jobs.queue import serialize
from funker.jobs.queue.store import State, Store
from funker.spec.parse.values import SpecError

#: Limit on a job's patches, because recording one rewrites all.
MAX_PATCHES = 1000

_of_job = jobs.c.id == sa.bindparam("of_job")
_select = Prepared(sa.select(jobs.c.patches).where(_of_job))
_update = Prepared(jobs.update().where(_of_job))


def _stored(store: Store, id: str) -> dict[str, tuple[bool, float]]:
    """Return each patch's answer, and the Unix time at which it was recorded."""
    rows = store.execute(_select, of_job=id)
    return dict(json.loads(rows[0][0])) if rows and rows[0][0] else {}


def answers(store: Store, id: str) -> dict[str, bool]:
    return {name: answer for name, (answer, _) in _stored(store, id).items()}


def record(store: Store, id: str, new_answers: Mapping[str, bool], now: float) -> None:
    """Store the answers for names that have none yet. Raises `SpecError`."""
    if not new_answers:
        return
    stored = _stored(store, id)
    stored |= {name: (answer, now) for name, answer in new_answers.items() if name not in stored}
    if len(stored) > MAX_PATCHES:
        hint = "In a loop, use one name for many iterations."
        raise SpecError("patched", f"the job has more than {MAX_PATCHES} patches", hint=hint)
    store.execute(_update, of_job=id, patches=json.dumps(stored))


def describe(store: Store, id: str) -> list[dict[str, Any]]:
    """Return the patches in the form of finished steps, for `funker jobs steps`."""
    return [
        {"name": f"patched({name})", "kind": "patch", "state": State.DONE, "value": answer}
        | {"position": 0, "failures": 0, "until": None}
        | dict.fromkeys(("begun_at", "ended_at"), serialize.format_time(at))
        for name, (answer, at) in _stored(store, id).items()
    ]
