"""Text search over the input, error, idempotency key, ID and function name of jobs."""

from __future__ import annotations

import json
from functools import partial
from itertools import islice

from funker.admin.jobs_admin_api import MAX_SEARCHED_JOBS
from funker.jobs.db.bodies import PREFIX_BYTES
from funker.jobs.queue.store import Job, State, Store

#: Only this many leading bytes of each input are searched.
MAX_SEARCHED_BYTES = PREFIX_BYTES


def find(
    store: Store, text: str, *, function: str, state: str, caller: str | None, limit: int
) -> list[Job]:
    """Return the newest jobs that contain every word of `text`, with their bodies truncated.

    Without `text` and `state`, a group's first member stands for all of them.
    """
    # Inputs and errors are JSON, which may escape "ü" as "\u00fc", so search for both forms.
    words = [
        (word.lower(), json.dumps(word)[1:-1].lower())
        for token in text.split()
        if (word := token.strip(".,:;\"'"))
    ]
    latest = partial(
        store.ls, function=function, caller=caller, body_prefix_bytes=MAX_SEARCHED_BYTES
    )
    if not words:
        return latest(state=state, limit=limit, one_per_group=not state)

    def is_match(job: Job) -> bool:
        fields = (job.body.decode(errors="replace"), job.error, job.idempotency_key or "", job.id)
        haystack = " ".join((*fields, job.function)).lower()
        return all(plain in haystack or escaped in haystack for plain, escaped in words)

    matches: list[Job] = []
    for searched_state in [state] if state else State:
        matches += islice(
            filter(is_match, latest(state=searched_state, limit=MAX_SEARCHED_JOBS)), limit
        )
    return sorted(matches, key=lambda job: -job.created_at)[:limit]
