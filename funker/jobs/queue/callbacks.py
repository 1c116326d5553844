"""Creates the job that reports the end of another job. Pure.

A callback is a job itself, with retries and a result. The job calls the function that the callback
names, or `funker.callback` for a URL (see `callback_requests`).
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable

from funker.jobs.queue import retries, serialize
from funker.jobs.queue.callback_allowlist import SETTING, AllowedHosts, Url
from funker.jobs.queue.store import FINAL, Ended, Job, NewJob
from funker.protocol.errors import CODES, CallError
from funker.protocol.key_permissions import ANYBODY, CALLBACK, is_reserved
from funker.protocol.messages import JSON, MAX_BODY, Error, Result
from funker.spec.parse.values import SpecError

#: Retries for a URL, which take about seven minutes.
RETRIES = 20
#: Longest name of a function, in characters.
MAX_NAME = 255
#: Maximum bytes of the answer's own headers as JSON. A call's header has at most 16 KiB.
MAX_HEADERS = 10 * 1024
#: Headers of a single connection, headers set by the callback's request, and headers that would
#: control the next call if the callback's URL is a gateway's.
_DROPPED_HEADERS = frozenset(
    (
        *("connection", "content-length", "content-type", "expect", "host", "keep-alive", "te"),
        *("proxy-authenticate", "proxy-authorization", "proxy-connection", "trailer"),
        *("transfer-encoding", "upgrade", "user-agent"),
        *("x-callback-url", "x-parent-call-id"),
    )
)
_FUNCTION_URL = re.compile(r"(http://funker-gateway:8080/(?:async-)?function/)([^/?#]+)")


def with_full_name(callback: str, full_name: Callable[[str], str]) -> str:
    """Replace a function's name in a gateway URL with its full name.

    The callback's request has no token, so the gateway couldn't tell whose function is meant.
    """
    return _FUNCTION_URL.sub(lambda found: found[1] + full_name(found[2]), callback, count=1)


def check(callback: str, hosts: AllowedHosts, *, caller: str) -> None:
    """Raise `SpecError` if a job of this caller can't have this callback."""
    if "://" not in callback:
        if is_reserved(callback):
            raise SpecError("callback", f"{callback} can't be called by jobs")
        if len(callback) > MAX_NAME:
            raise SpecError("callback", f"no function has a name of {len(callback)} characters")
        return
    if why := hosts.refusal(Url.read(callback), None, is_anonymous=caller == ANYBODY):
        raise SpecError("callback", why, hint=f"{SETTING} says which hosts may be called.")


def create(job: Job, ended: Ended, now: float, *, max_body: int = MAX_BODY) -> list[NewJob]:
    """Return the callback's job, if the job has ended and has a callback.

    Functions receive only the size of an answer that doesn't fit into `max_body` bytes.
    """
    if not job.callback or ended.state not in FINAL:
        return []
    source = f"callback:{job.id}:{job.attempt}"
    if "://" not in job.callback:
        summary = {"id": job.id, "function": job.function, "state": ended.state}
        body = json.dumps(summary | serialize.result(ended)).encode()
        if len(body) > max_body:
            size = len(ended.answer or b"")
            body = json.dumps(summary | {"content_type": ended.answer_type, "size": size}).encode()
        job_call = retries.call_id(job)
        return [NewJob(job.callback, body, source=source, caller=job.caller, parent=job_call)]
    outcome = serialize.outcome(job, ended)
    if isinstance(outcome, Error):
        status = CODES.get(outcome.code, CallError).status
        fields = {"error": outcome.code, "message": outcome.message, "hint": outcome.hint}
        kind = JSON
        body = json.dumps(fields).encode()
    else:
        status = outcome.http["status"] if outcome.http else 200
        kind = outcome.content_type
        body = outcome.body or b""
    own = [
        ("X-Call-Id", serialize.call_label(job)),
        ("X-Function-Name", job.function),
        ("X-Function-Status", str(status)),
        ("X-Duration-Seconds", f"{now - (job.started_at or now):f}"),
    ]
    headers = [*own, *_answer_headers(outcome, without={name.lower() for name, _ in own})]
    request = {"method": "POST", "path": job.callback, "query": "", "headers": headers}
    return [
        NewJob(
            CALLBACK,
            body,
            kind,
            source=source,
            caller=job.caller,
            retries=RETRIES,
            http=json.dumps(request),
        )
    ]


def _answer_headers(outcome: Result | Error, *, without: set[str]) -> list[tuple[str, str]]:
    if isinstance(outcome, Error) or not outcome.http:
        return []
    left = MAX_HEADERS
    found = []
    for name, value in outcome.http["headers"]:
        left -= len(json.dumps([name, value])) + 2
        if left >= 0 and name.lower() not in without | _DROPPED_HEADERS:
            found.append((name, value))
    return found
