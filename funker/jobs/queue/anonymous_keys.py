"""Idempotency keys of unauthenticated requests.

All anonymous clients count as one caller, and a job's ID is the only credential for its result. A
key such as `order-17` can be guessed, so it deduplicates requests but doesn't authenticate them:

- The same key and body never create a second job.
- A repeated request returns the job's ID only to the original client, unless the key is random
  enough to be unguessable.
- A job with a different body from a different address is unrelated, and can't squat on the key.
"""

from __future__ import annotations

import hashlib
import json
import re

from funker.jobs.queue.store import Job, NewJob, Store
from funker.protocol.key_permissions import ANONYMOUS_OWNER

#: Separates a contested key from the body's digest. It can't occur in an HTTP header.
_SEPARATOR = "\n"
#: The header in which the gateway passes the client's IP address. Clients can't spoof it.
_ADDRESS_HEADER = "x-real-ip"
#: Headers that a public function may use to identify users. Jobs never receive `Authorization`.
_CREDENTIAL_HEADERS = ("cookie", "x-api-key")

#: Finds a UUID or 32 hexadecimal digits.
_has_random_part = re.compile(r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.IGNORECASE).search


def with_scoped_key(store: Store, job: NewJob) -> NewJob:
    """Return the job, with its body's digest appended to the key if an unrelated job holds it."""
    if (
        job.caller != ANONYMOUS_OWNER
        or not job.idempotency_key
        or _has_random_part(job.idempotency_key)
    ):
        return job
    digest = hashlib.sha256(job.body).hexdigest()
    scoped = job._replace(idempotency_key=f"{job.idempotency_key}{_SEPARATOR}{digest}")
    if store.duplicate_of(scoped) is not None:
        return scoped
    existing = store.duplicate_of(job)
    is_unrelated = existing and existing.body != job.body and _address(existing) != _address(job)
    return scoped if is_unrelated else job


def may_learn_id(existing: Job, repeated: NewJob) -> bool:
    """Whether a client that repeats an existing job's key and body may learn the job's ID."""
    if existing.caller != ANONYMOUS_OWNER or _has_random_part(original_key(existing)):
        return True
    return _client_fingerprint(existing) == _client_fingerprint(repeated)


def original_key(job: Job) -> str:
    """Return a job's idempotency key as the client sent it, without any appended digest."""
    key = job.idempotency_key or ""
    return key.partition(_SEPARATOR)[0] if job.caller == ANONYMOUS_OWNER else key


def _address(job: Job | NewJob) -> str:
    return str(dict(json.loads(job.http)["headers"]).get(_ADDRESS_HEADER, ""))


def _client_fingerprint(job: Job | NewJob) -> tuple[object, ...]:
    """Return the request fields that stay the same in a retry and may identify the client."""
    http = json.loads(job.http)
    credentials = [header for header in http["headers"] if header[0] in _CREDENTIAL_HEADERS]
    return _address(job), credentials, http["path"], http["query"]
