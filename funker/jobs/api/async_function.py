"""Serves `funker.async`, which turns gateway requests to `/async-function/` into jobs.

    POST /NAME[/PATH]         202: the request is stored, and later passed to the function unchanged
    GET /ID                   the job's status
    GET /ID/result[?wait=30s] the function's response, or 202 if the job hasn't finished
    DELETE /ID                cancels the job

Public functions accept anonymous requests. A job submitted with a token is visible only with that
token. An anonymous job is visible to any client that has its ID. Only authenticated clients may use
an idempotency key in place of the ID.
"""

from __future__ import annotations

import json
import time
from typing import Any
from urllib.parse import parse_qs

from funker.client.transport.event_loop import LoopTransport
from funker.jobs.api.cancel_requests import Cancel
from funker.jobs.api.context import JobsContext, KeyReused, NoSuchJob
from funker.jobs.api.job_requests import MAX_LONG_POLL_S
from funker.jobs.api.responses import http_response, json_response
from funker.jobs.queue import serialize
from funker.jobs.queue.hidden_errors import hide_in_job, must_hide
from funker.jobs.queue.store import FINAL, Job, NewJob
from funker.protocol.errors import CallError, FunkerError, QueueFull
from funker.protocol.key_permissions import ANONYMOUS_OWNER
from funker.protocol.messages import TEXT, Call, Error, Result
from funker.spec.parse.values import SpecError, parse_duration
from funker.telemetry.admission import ADMITTED

#: Maximum number of concurrent long polls for a result. Further requests return without waiting.
MAX_LONG_POLLS = 2048
#: Storage quota shared by all anonymous jobs.
MAX_ANONYMOUS_BYTES = 1024**3
#: Each recount deletes the oldest finished anonymous jobs until usage is at most this.
TRIMMED_ANONYMOUS_BYTES = 768 * 1024**2
#: Interval between recounts of the storage that anonymous jobs use.
RECOUNT_INTERVAL_S = 60.0
#: Interval between recounts while the quota is exhausted.
FULL_RECOUNT_INTERVAL_S = 1.0
#: In characters.
MAX_IDEMPOTENCY_KEY_LENGTH = 255
#: Response header that distinguishes an unfinished job from a function that returned 202 itself.
STATE_HEADER = "x-job-state"


class AsyncFunctions:
    """The handler of `funker.async`. Not thread-safe."""

    def __init__(self, jobs: JobsContext, router: LoopTransport) -> None:
        self._jobs = jobs
        self._router = router
        self._long_polls = 0
        # Storage used by anonymous jobs: the last count, plus the bodies submitted since.
        self._anonymous_bytes = 0
        self._counted_at = -RECOUNT_INTERVAL_S

    async def __call__(self, call: Call) -> Result:
        call = call.replace(caller=call.caller or ANONYMOUS_OWNER)
        http = call.http or {"method": "", "path": "", "query": "", "headers": ()}
        name, slash, path = http["path"].removeprefix("/").partition("/")
        try:
            match http["method"]:
                case "POST":
                    return await self._submit(call, name, slash + path)
                case "GET" | "HEAD" if path == "result":
                    return await self._result(call, name, http["query"])
                case "GET" | "HEAD" if not slash:
                    return json_response(200, await self._status(call, name))
                case "DELETE" if not slash:
                    await Cancel(id=name).handle(self._jobs.for_call(call), call)
                    return json_response(202, await self._status(call, name))
            allowed = "GET" if path == "result" else "POST" if path else "GET, POST, DELETE"
            refusal = {"error": "not_allowed", "message": f"{http['method']} is not supported here"}
            return json_response(405, refusal | {"hint": ""}, allow=allowed)
        except CallError:
            raise
        except FunkerError as error:
            status = 400
            code = "bad_request"
            hint = error.hint
            if isinstance(error, NoSuchJob):
                status = 404
                code = "job_not_found"
                if http["method"] == "GET" and not slash:  # the name may be a function's
                    hint += " To submit a job, use POST."
            elif isinstance(error, KeyReused):
                status = 422
                code = "key_reused"
            error_fields = {"error": code, "message": error.message, "hint": hint}
            return json_response(status, error_fields)

    async def _status(self, call: Call, id: str) -> dict[str, Any]:
        job = await self._jobs.for_call(call).find(id, call.caller)
        return await self._describe(job, call.caller)

    async def _describe(self, job: Job, caller: str) -> dict[str, Any]:
        job = await self._visible(job, caller)
        is_blocked = job.function in self._jobs.runner.obstacles
        if is_blocked and await must_hide(self._router, job.function, caller):
            return serialize.describe(job, {job.function: "can't run: the function has no replica"})
        return self._jobs.describe(job)

    async def _visible(self, job: Job, caller: str) -> Job:
        """Return the job as this caller may see it."""
        is_hidden = bool(job.error) and await must_hide(self._router, job.function, caller)
        return hide_in_job(job) if is_hidden else job

    async def _submit(self, call: Call, function: str, path: str) -> Result:
        assert call.http is not None
        request_headers: dict[str, str] = dict(call.http["headers"])
        key = request_headers.get("idempotency-key", "")
        if len(key) > MAX_IDEMPOTENCY_KEY_LENGTH:
            raise SpecError(
                "Idempotency-Key", f"longer than {MAX_IDEMPOTENCY_KEY_LENGTH} characters"
            )
        body = call.body or b""
        http = {name: value for name, value in call.http.items() if name != ADMITTED}
        job = NewJob(
            function,
            body,
            call.content_type,
            idempotency_key=key,
            caller=call.caller,
            callback=request_headers.get("x-callback-url", ""),
            id=call.id,
            http=json.dumps({**http, "path": path}),
            parent=call.parent or "",
        )
        # The router has checked the gateway's settings of the function, which saves a query.
        is_restricted = function in self._jobs.triggers.restricted
        functions = (function, job.callback) if is_restricted else (job.callback,)
        await self._jobs.for_call(call).require_admission(functions)
        if call.caller == ANONYMOUS_OWNER:
            await self._reserve_quota(len(body))
        id = await self._jobs.submit(job)
        # Echo the client's `X-Call-Id` if it sent one. The default is the job's ID.
        label = request_headers.get("x-call-id", call.id)
        headers = {"location": f"/async-function/{id}"} if id else {}
        headers["x-call-id"] = id if id and label == call.id else label
        if warnings := await self._jobs.warnings(job, id, time.time()):
            headers["x-job-warning"] = "; ".join(warnings)
        return http_response(202, b"", TEXT, **headers)

    async def _reserve_quota(self, size: int) -> None:
        """Charge `size` bytes to the anonymous quota. Raises `QueueFull` if they don't fit."""
        interval_s = (
            FULL_RECOUNT_INTERVAL_S
            if self._anonymous_bytes + size > MAX_ANONYMOUS_BYTES
            else RECOUNT_INTERVAL_S
        )
        if time.monotonic() >= self._counted_at + interval_s:
            self._counted_at = time.monotonic()
            self._anonymous_bytes = await self._jobs.store_thread.run(
                lambda store: store.trim(ANONYMOUS_OWNER, TRIMMED_ANONYMOUS_BYTES)
            )
        if self._anonymous_bytes + size > MAX_ANONYMOUS_BYTES:
            message = (
                f"jobs without a token have used up their quota of {MAX_ANONYMOUS_BYTES} bytes"
            )
            raise QueueFull(message, hint="Send a token, or try again later.")
        self._anonymous_bytes += size

    async def _result(self, call: Call, id: str, query: str) -> Result:
        (wait_text, *_) = parse_qs(query).get("wait", ["0"])
        wait_s = min(parse_duration(wait_text, field="wait"), MAX_LONG_POLL_S)
        if self._long_polls >= MAX_LONG_POLLS:
            wait_s = 0.0
        self._long_polls += 1
        try:
            job = await self._jobs.for_call(call).wait_until_finished(id, call.caller, wait_s)
        finally:
            self._long_polls -= 1
        if job.state not in FINAL:
            status = await self._describe(job, call.caller)
            return json_response(202, status, **{"retry-after": "1", STATE_HEADER: job.state})
        job = await self._visible(job, call.caller)
        outcome = serialize.outcome(job, job)
        if isinstance(outcome, Error):
            raise outcome.exception()
        http = outcome.http or {"status": 200, "headers": []}
        headers = [header for header in http["headers"] if header[0].lower() != STATE_HEADER]
        return outcome.replace(http={**http, "headers": [*headers, [STATE_HEADER, job.state]]})
