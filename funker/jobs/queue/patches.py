"""The recorded answers of `funker.patched`, by job. The first answer for a name wins.

They are stored beside the steps, so code without the call replays a job as if they didn't exist.
That is right for code that has removed the call and kept its new path. Code that has never had the
call would take the old path, so each true answer also records the images that got it (`required`).
Callers lock the job's row and stay within one transaction.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import sqlalchemy as sa

from funker.jobs.db import images
from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import jobs
from funker.jobs.queue import serialize
from funker.jobs.queue.retries import INITIAL_BACKOFF_S
from funker.jobs.queue.store import UNASKED_PATCH, Job, State, Store, Transition
from funker.protocol.retry_policy import backoff_delay
from funker.spec.parse.values import SpecError

#: Limit on a job's patches, because recording one rewrites all.
MAX_PATCHES = 1000

_of_job = jobs.c.id == sa.bindparam("of_job")
_select = Prepared(sa.select(jobs.c.patches).where(_of_job))
_select_images = Prepared(sa.select(jobs.c.function, jobs.c.patch_images).where(_of_job))
_update = Prepared(jobs.update().where(_of_job))


def _stored(store: Store, id: str) -> dict[str, tuple[bool, float]]:
    """Return each patch's answer, and the Unix time at which it was recorded."""
    rows = store.execute(_select, of_job=id)
    return dict(json.loads(rows[0][0])) if rows and rows[0][0] else {}


def _images(store: Store, id: str) -> tuple[str, dict[str, list[str]]]:
    """Return a job's function, and for each true patch the images that have asked for it."""
    rows = store.execute(_select_images, of_job=id)
    return (rows[0].function, json.loads(rows[0].patch_images or "{}")) if rows else ("", {})


def answers(store: Store, id: str) -> dict[str, bool]:
    return {name: answer for name, (answer, _) in _stored(store, id).items()}


def required(store: Store, id: str, image: str | None) -> dict[str, str]:
    """Return the patches that an image must ask for, each with the error if it doesn't.

    They are the true ones, unless the image is or descends from one that has got that answer.
    `image` is None for a runtime up to release 0.2.0-5, which descends from none. `Store.restart`
    lifts the requirement after such an error.
    """
    function, askers = _images(store, id)
    ancestry = images.ancestry(store, function, image) if image and askers else set()
    return {
        name: f"the job {id}{UNASKED_PATCH} {name!r}, but this version hasn't called `patched` "
        "with that name, and doesn't descend from the version that has. Once the job has stopped, "
        f"`funker jobs retry {id}` continues it in the version that is deployed then"
        for name, digests in askers.items()
        if ancestry.isdisjoint(digests)
    }


def during_rollout(store: Store, job: Job, ended: Transition, now: float) -> Transition:
    """Retry a job that code without its patch has stopped, because a new replica may be next."""
    is_stopped = job.id + UNASKED_PATCH in (ended.error or {}).get("message", "")
    if ended.state != State.DEAD or not is_stopped or store.is_cancel_requested(job.id):
        return ended
    due_at = now + backoff_delay(job.id, job.attempt, INITIAL_BACKOFF_S)
    return ended._replace(state=State.WAITING, due_at=due_at, failures=job.failures)


def record(
    store: Store, id: str, new_answers: Mapping[str, bool], now: float, image: str | None = None
) -> None:
    """Store the answers for names that have none yet. Raises `SpecError`."""
    if not new_answers:
        return
    stored = _stored(store, id)
    stored |= {name: (answer, now) for name, answer in new_answers.items() if name not in stored}
    if len(stored) > MAX_PATCHES:
        hint = "In a loop, use one name for many iterations."
        raise SpecError("patched", f"the job has more than {MAX_PATCHES} patches", hint=hint)
    function, askers = _images(store, id)
    if image:
        ancestry = images.ancestry(store, function, image)
        for name in new_answers:
            if stored[name][0] and ancestry.isdisjoint(askers.get(name, ())):
                askers.setdefault(name, []).append(image)
    store.execute(_update, of_job=id, patches=json.dumps(stored), patch_images=json.dumps(askers))


def describe(store: Store, id: str) -> list[dict[str, Any]]:
    """Return the patches in the form of finished steps, for `funker jobs steps`."""
    return [
        {"name": f"patched({name})", "kind": "patch", "state": State.DONE, "value": answer}
        | {"position": 0, "failures": 0, "until": None}
        | dict.fromkeys(("begun_at", "ended_at"), serialize.format_time(at))
        for name, (answer, at) in _stored(store, id).items()
    ]
