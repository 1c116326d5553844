"""Creates the callback that delivers a finished job's outcome. Pure.

A callback is itself a job, with retries and a result. It calls the named function, or, for a
webhook URL, `funker.callback` (see `callback_sender`).
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

from funker.jobs.queue import retries, serialize
from funker.jobs.queue.callback_allowlist import (
    ALLOWLIST_VARIABLE,
    GATEWAY_ADDRESS,
    AllowedHosts,
    Url,
)
from funker.jobs.queue.store import FINAL, Job, NewJob, Transition
from funker.protocol import values
from funker.protocol.errors import CODES, CallError
from funker.protocol.http_headers import connection_options
from funker.protocol.key_permissions import ANONYMOUS_OWNER, CALLBACK, is_reserved
from funker.protocol.messages import JSON, MAX_BODY, Error, Result
from funker.protocol.type_parameter import with_types, without_types
from funker.spec.parse.values import SpecError

#: With exponential backoff, this many retries take about seven minutes.
WEBHOOK_RETRIES = 20
#: In characters.
MAX_FUNCTION_NAME_LENGTH = 255
#: Size limit for the response headers to forward, as JSON. A call's header is limited to 16 KiB.
MAX_HEADER_BYTES = 10 * 1024
#: Response headers that aren't forwarded: hop-by-hop headers, those that the webhook request sets
#: itself, and those that would control the next call if the URL points to a gateway.
_DROPPED_HEADERS = frozenset(
    (
        "connection",
        "content-length",
        "content-type",
        "expect",
        "host",
        "keep-alive",
        "te",
        "proxy-authenticate",
        "proxy-authorization",
        "proxy-connection",
        "trailer",
        "transfer-encoding",
        "upgrade",
        "user-agent",
        "x-callback-url",
        "x-parent-call-id",
    )
)
#: Matches a function's URL at the gateway. Captures the prefix and the function's name.
_FUNCTION_URL = re.compile(r"(http://funker-gateway:8080/(?:async-)?function/)([^/?#]+)")


def with_full_name(callback: str, full_name: Callable[[str], str]) -> str:
    """Replace a function's name in a gateway URL with its full name.

    The webhook request carries no token, so the gateway couldn't resolve a short name itself.
    """
    return _FUNCTION_URL.sub(lambda match: match[1] + full_name(match[2]), callback, count=1)


def check(callback: str, hosts: AllowedHosts, *, caller: str) -> None:
    """Raise `SpecError` if this caller may not use this callback."""
    if "://" not in callback:
        if is_reserved(callback):
            raise SpecError("callback", f"{callback} can't be called by jobs")
        if len(callback) > MAX_FUNCTION_NAME_LENGTH:
            raise SpecError("callback", f"no function has a name of {len(callback)} characters")
        return
    if reason := hosts.denial_reason(
        Url.parse(callback), None, is_anonymous=caller == ANONYMOUS_OWNER
    ):
        raise SpecError(
            "callback", reason, hint=f"Set {ALLOWLIST_VARIABLE} to change which hosts are allowed."
        )


def create(job: Job, ended: Transition, now: float, *, max_body: int = MAX_BODY) -> list[NewJob]:
    """Return a list with the callback's job, or [] if the job is unfinished or has no callback.

    If the result doesn't fit into `max_body` bytes, a callback function receives only its size and
    content type.
    """
    if not job.callback or ended.state not in FINAL:
        return []
    source = f"callback:{job.id}:{job.attempt}"
    if "://" not in job.callback:
        summary: dict[str, Any] = {"id": job.id, "function": job.function, "state": ended.state}
        content_type, body = _arguments(summary, ended)
        if len(body) > max_body:
            size = len(ended.answer or b"")
            summary |= {"content_type": without_types(ended.answer_type), "size": size}
            content_type, body = JSON, json.dumps(summary).encode()
        return [
            NewJob(
                job.callback,
                body,
                content_type,
                source=source,
                caller=job.caller,
                is_joint=job.is_joint,
                parent=retries.call_id(job),
            )
        ]
    outcome = serialize.outcome(job, ended)
    if isinstance(outcome, Error):
        status = outcome.status or CODES.get(outcome.code, CallError).status
        fields = {"error": outcome.code, "message": outcome.message, "hint": outcome.hint}
        content_type = JSON
        body = json.dumps(fields).encode()
    else:
        status = outcome.http["status"] if outcome.http else 200
        content_type = without_types(outcome.content_type)
        body = outcome.body or b""
    callback_headers = [
        ("X-Call-Id", serialize.call_label(job)),
        ("X-Function-Name", job.function),
        ("X-Function-Status", str(status)),
        ("X-Duration-Seconds", f"{now - (job.started_at or now):f}"),
    ]
    if urlsplit(job.callback).hostname == GATEWAY_ADDRESS[0]:
        # The job's submitter has chosen this request, so `--allow-ip` must not admit it for having
        # the job service's address. RFC 7239 has this value for a client that a proxy doesn't name.
        callback_headers.append(("Forwarded", "for=unknown"))
    headers = [
        *callback_headers,
        *_forwarded_headers(outcome, without={name.lower() for name, _ in callback_headers}),
    ]
    request = {"method": "POST", "path": job.callback, "query": "", "headers": headers}
    return [
        NewJob(
            CALLBACK,
            body,
            content_type,
            source=source,
            caller=job.caller,
            is_joint=job.is_joint,
            retries=WEBHOOK_RETRIES,
            http=json.dumps(request),
        )
    ]


def _arguments(summary: dict[str, Any], ended: Transition) -> tuple[str, bytes]:
    """Return the content type and the body of a callback function's arguments."""
    fields = summary | serialize.result(ended)
    if serialize.has_response(ended):
        fields.pop("failure_http", None)  # a callback has this parameter only for a `CallerError`
    types = fields.pop("types", "")
    body = json.dumps(fields).encode()
    try:  # the value's types, at its place among the arguments
        types = (
            types and values.split(fields | {"value": values.restored(fields["value"], types)})[1]
        )
    except TypeError, ValueError, RecursionError:
        types = values.TOO_MANY_TYPES  # a Python callback then refuses the call
    return with_types(JSON, types), body


def _forwarded_headers(outcome: Result | Error, *, without: set[str]) -> list[tuple[str, str]]:
    if isinstance(outcome, Error) or not outcome.http:
        return []
    dropped = without | connection_options(outcome.http["headers"]) | _DROPPED_HEADERS
    remaining_bytes = MAX_HEADER_BYTES
    headers = []
    for name, value in outcome.http["headers"]:
        remaining_bytes -= len(json.dumps([name, value])) + 2
        if remaining_bytes >= 0 and name.lower() not in dropped:
            headers.append((name, value))
    return headers
