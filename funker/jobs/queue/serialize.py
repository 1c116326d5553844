"""Converts jobs and their outcomes to JSON, for API results and callbacks. Pure."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Iterable, Mapping
from typing import Any

from funker.jobs.queue.anonymous_keys import original_key
from funker.jobs.queue.store import FINAL, Job, State, Transition
from funker.protocol.call_record import CLIENT_ERROR, SERVER_ERROR
from funker.protocol.errors import BadRequest
from funker.protocol.messages import JSON, Error, Result, media_type
from funker.protocol.type_parameter import types_of
from funker.spec.parse.values import rfc3339, utc_datetime

#: Inputs are truncated to this many characters in job lists.
MAX_PREVIEW_CHARS = 200
_NUMBER = re.compile(r"\d+")


def describe(
    job: Job, obstacles: Mapping[str, str] | None = None, rates: Mapping[str, str] | None = None
) -> dict[str, Any]:
    """Return a job's status, without input or result.

    `obstacles` says why functions can't run any job, and `rates` has those that let none start now.
    """
    obstacle = job.state not in FINAL and obstacles and obstacles.get(job.function)
    rate = job.is_due and rates and rates.get(job.function)
    error = json.loads(job.error) if job.error else {}
    return {
        "id": job.id,
        "function": job.function,
        "state": job.state,
        "source": job.source,
        "caller": job.caller,
        "callback": job.callback,
        "priority": job.priority,
        "attempt": job.attempt,
        "due_at": format_time(job.due_at),
        "created_at": format_time(job.created_at),
        "started_at": format_time(job.started_at),
        "ended_at": format_time(job.ended_at),
        "error": f"{error['code']}: {error['message']}" if error else "",
        "idempotency_key": original_key(job),
        "share": job.share,
        "awaits": job.awaits if job.state == State.WAITING else "",
        "progress": json.loads(job.progress) if job.progress else None,
        "is_blocked": bool(obstacle),
        "says": obstacle or (f"waits for the job rate of {rate}" if rate else _activity(job)),
    } | ({"group_id": job.group_id, "group_index": job.group_index} if job.group_id else {})


def input_preview(job: Job) -> str:
    """Return a preview of a job's input, or "" if the input is binary."""
    text = job.body.decode(errors="replace")[:MAX_PREVIEW_CHARS]
    return "" if "\0" in text or "\ufffd" in text else text


def is_cancellation_unconfirmed(job: Job) -> bool:
    """Whether a job is cancelled, although no replica has reported the end of its call."""
    if job.state != State.CANCELLED or not job.error:
        return False
    # The router and the client end such a call after a timeout. Their errors name no replica.
    error = json.loads(job.error)
    return not (error.get("replica") or error.get("retry_safe"))


def _activity(job: Job) -> str:
    """Return a human-readable description of what a job is doing, or of an unusual outcome."""
    if is_cancellation_unconfirmed(job):
        return "no replica confirmed the cancellation, so the handler may have kept running"
    if job.answer_http and has_response(job):
        status = json.loads(job.answer_http)["status"]
        return f"responded with status {status}" if status >= 400 else ""
    if job.state == State.WAITING:
        if job.is_held:
            return f"waits for its turn in {job.share}"
        if job.awaits_predecessor:
            return "waits for an earlier debounced job" if job.debounce else "waits for another run"
        if job.awaits:
            return f"waits for {job.awaits}"
        if job.is_paused and (count := job.open_children):
            return f"waits for {count} child job{'s' * (count > 1)}"
        if job.error:
            return "waits for a retry"
        return "sleeps" if job.is_paused else ""
    if job.state != State.RUNNING or not job.progress:
        return ""
    progress = json.loads(job.progress)
    return f"{100 * progress['fraction']:.0f} % {progress['text']}".strip()


def failures(jobs: Iterable[Job]) -> list[dict[str, Any]]:
    """Group failed jobs by function and error, newest first.

    Numbers in error messages are ignored when grouping, because they vary between jobs. The status
    of a response isn't.
    """
    groups: dict[tuple[str, str, str], dict[str, Any]] = {}
    for job in sorted(jobs, key=lambda job: -(job.ended_at or 0.0)):
        error = json.loads(job.error) if job.error else {"code": job.state, "message": ""}
        first_line = error["message"].partition("\n")[0]
        text = first_line if error["code"] == "function_error" else f"{error['code']}: {first_line}"
        group = groups.setdefault(
            (job.function, _NUMBER.sub("0", text), text if has_response(job) else ""),
            {
                "function": job.function,
                "error": text,
                "latest": format_time(job.ended_at),
                "ids": [],
            },
        )
        group["ids"].append(job.id)
    return [*groups.values()]


def _error(ended: Job | Transition) -> dict[str, Any]:
    return dict(json.loads(ended.error or "{}") if isinstance(ended, Job) else ended.error or {})


def has_response(ended: Job | Transition) -> bool:
    """Whether a job has ended with a response, which is a failure from the status 400 on."""
    return ended.state == State.DONE or (
        ended.state in FINAL and _error(ended).get("code") in (CLIENT_ERROR, SERVER_ERROR)
    )


def result(ended: Job | Transition) -> dict[str, Any]:
    """Return a response as `value` (JSON), or `body` (base64) and `content_type`, and a `failure`.

    A failed response or a `CallerError` also has `failure_http`, its status and headers.
    """
    fields = content(ended.answer or b"", ended.answer_type) if has_response(ended) else {}
    if ended.error:
        fields["failure"] = error = _error(ended)
        is_refused = ended.state == State.DEAD and error["code"] == BadRequest.code
        if ended.answer_http and (is_refused or has_response(ended)):
            fields["failure_http"] = json.loads(ended.answer_http)
    return fields


def outcome(job: Job, ended: Job | Transition) -> Result | Error:
    if not has_response(ended):
        return failure(job, ended)
    http = json.loads(ended.answer_http) if ended.answer_http else None
    return Result(id=job.id, content_type=ended.answer_type, http=http, body=ended.answer or b"")


def failure(job: Job, ended: Job | Transition) -> Error:
    cancelled = {"code": "cancelled", "message": f"the job {job.id} was cancelled"}
    fields = result(ended)
    details = {"function": job.function, "http": fields.get("failure_http")}
    return Error(**cancelled | fields.get("failure", {}) | details)


def call_label(job: Job) -> str:
    """Return the `X-Call-Id` that the client sent, or else the job's ID."""
    headers = json.loads(job.http)["headers"] if job.http else ()
    return next((value for name, value in headers if name == "x-call-id"), job.id)


def content(body: bytes, content_type: str) -> dict[str, Any]:
    if media_type(content_type) == JSON:
        try:
            types = types_of(content_type)
            return {"value": json.loads(body)} | ({"types": types} if types else {})
        except ValueError, RecursionError:
            pass
    return {"body": b64encode(body).decode(), "content_type": content_type}


def format_time(at: float | None) -> str | None:
    return None if at is None else rfc3339(utc_datetime(at), "milliseconds")
