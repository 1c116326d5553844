"""Idempotency keys of requests without a token.

All anonymous clients are one caller, and a job's id is the only credential for its result. A key
such as `order-17` can be guessed, so it deduplicates requests but proves nothing:

- The same key and body never create a second job.
- Only the client that submitted a job gets its id again, or a client that knows its random key.
- A job from another address with another body is unrelated. It can't block the key.
"""

from __future__ import annotations

import hashlib
import json
import re

from funker.jobs.queue.store import Job, NewJob, Store
from funker.protocol.key_permissions import ANYBODY

#: Between a contested key and the digest of the body. No HTTP header can contain it.
_SEPARATOR = "\n"
#: The header in which the gateway names the client's address. Clients can't set it.
_ADDRESS = "x-real-ip"
#: Headers by which a public function may tell its users apart. Jobs never get `Authorization`.
_CREDENTIALS = ("cookie", "x-api-key")

#: Finds a UUID or 32 hexadecimal digits.
_has_random_part = re.compile(r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.IGNORECASE).search


def with_own_key(store: Store, job: NewJob) -> NewJob:
    """Return the job, with a key for its body alone if an unrelated job has taken the key."""
    if job.caller != ANYBODY or not job.idempotency_key or _has_random_part(job.idempotency_key):
        return job
    digest = hashlib.sha256(job.body).hexdigest()
    separate = job._replace(idempotency_key=f"{job.idempotency_key}{_SEPARATOR}{digest}")
    if store.duplicate_of(separate) is not None:
        return separate
    known = store.duplicate_of(job)
    is_unrelated = known and known.body != job.body and _address(known) != _address(job)
    return separate if is_unrelated else job


def may_learn_id(known: Job, repeated: NewJob) -> bool:
    """Whether the client that repeats a job's key and body gets the job's id."""
    if known.caller != ANYBODY or _has_random_part(given_key(known)):
        return True
    return _client(known) == _client(repeated)


def given_key(job: Job) -> str:
    """Return a job's idempotency key as its client has sent it."""
    key = job.idempotency_key or ""
    return key.partition(_SEPARATOR)[0] if job.caller == ANYBODY else key


def _address(job: Job | NewJob) -> str:
    return str(dict(json.loads(job.http)["headers"]).get(_ADDRESS, ""))


def _client(job: Job | NewJob) -> tuple[object, ...]:
    """Return the parts of a request that a retry repeats and that may identify its sender."""
    http = json.loads(job.http)
    credentials = [header for header in http["headers"] if header[0] in _CREDENTIALS]
    return _address(job), credentials, http["path"], http["query"]
