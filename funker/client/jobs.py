"""The client for background jobs, which the built-in function `funker.jobs` stores and runs.

    job = funker.function("add").submit(x=1, y=2)     # returns when the job is stored
    job.result()                                      # or `await job`
    funker.function("add").later(delay=60, priority=1).submit(x=1, y=2)

Results are fetched by long polling. Short requests bypass the router if the process has a ticket.
"""

from __future__ import annotations

import contextlib
import json
import sys
import time
import warnings
from base64 import b64decode
from collections.abc import Callable, Generator, Mapping
from types import FrameType
from typing import Any, TypeVar

from funker.client import call_encoding, effects, failed_responses, jobs_api
from funker.client.builtin_request import BuiltinRequest
from funker.client.caller_settings import max_body, own_service
from funker.client.early_effects import Effect
from funker.client.transport import pool
from funker.protocol.attached import ATTACHED
from funker.protocol.errors import DeadlineExceeded, PayloadTooLarge
from funker.protocol.key_permissions import JOBS
from funker.protocol.messages import JSON, Call, Error, Result
from funker.protocol.type_parameter import with_types
from funker.protocol.values import decode_value

T = TypeVar("T")

#: Timeout of a request to `funker.jobs`, in addition to the duration of a long poll.
REQUEST_TIMEOUT_S = 60.0
#: Maximum duration of one long poll for a job's result.
LONG_POLL_S = 30.0
#: How long a long poll may overrun the caller's `timeout`.
TIMEOUT_GRACE_S = 5.0
#: Terminal states. A job leaves them only through a manual retry.
FINAL = frozenset({"done", "cancelled", "dead", "lost"})

#: The number of steps per request, if a job's steps don't fit into one response.
STEPS_PER_PAGE = 5000
#: Allowance for all of a job's JSON fields except its body.
ENVELOPE_BYTES = 64 * 1024

#: Sends a request to `funker.jobs`, and returns the result.
SendRequest = Callable[[BuiltinRequest[Any]], Any]


def max_json_size(max_body: int) -> int:
    """Return the maximum size of a JSON request or result that embeds such a body in base64."""
    return max_body * 4 // 3 + ENVELOPE_BYTES


class Job:
    """A handle to a background call. `await job` returns its result.

    `Job(id)` refers to an existing job, by its ID or its idempotency key.
    """

    def __init__(self, id: str, *, ask: SendRequest | None = None) -> None:
        self.id = id
        self._send: SendRequest = send_jobs_request if ask is None else ask

    def __repr__(self) -> str:
        return f"Job({self.id!r})"

    def status(self) -> dict[str, Any]:
        """Return the job's status: `state` is waiting, running, done, cancelled, dead or lost."""
        return dict(self._once("status", lambda: self._send(jobs_api.status(self.id))))

    def signal(self, name: str, value: Any = None, /) -> bool:
        """Send a signal: the job's `wait_for(name)` returns `value`.

        Only the first signal for each name counts. Later ones return False.
        """
        content_type, body = call_encoding.encode_arguments(value)
        request = jobs_api.signal(self.id, name, content_type, body)
        return self._once(f"signal {name}", lambda: bool(self._send(request)["is_new"]), body)

    def steps(self) -> list[dict[str, Any]]:
        """Return the job's steps: those that have finished, and those that it is waiting for."""
        return self._once("steps", self._all_steps)

    def _all_steps(self) -> list[dict[str, Any]]:
        with contextlib.suppress(PayloadTooLarge):
            return list(self._send(jobs_api.steps(self.id)))
        steps: list[dict[str, Any]] = []
        while page := self._send(jobs_api.steps(self.id, offset=len(steps), limit=STEPS_PER_PAGE)):
            steps += page
        return steps

    def cancel(self) -> dict[str, Any]:
        """Cancel the job and its descendants, even if they run. Returns its status afterwards."""
        return dict(self._once("cancel", lambda: self._send(jobs_api.cancel(self.id))))

    def result(self, timeout: float | None = None) -> Any:
        """Wait for the job to finish, and return its result.

        Raises the job's `CallError` if the job failed, and `DeadlineExceeded` after `timeout`
        seconds.
        """
        return decode_job_result(self._once("result", lambda: self._poll(timeout)))

    def _poll(self, timeout: float | None) -> Mapping[str, Any]:
        deadline = None if timeout is None else time.monotonic() + timeout
        max_wait_s = jobs_api.SHORT_POLL_S  # only a short poll may use a ticket
        while True:
            left_s = LONG_POLL_S if deadline is None else max(deadline - time.monotonic(), 0.0)
            request = jobs_api.result(self.id, wait_s=min(left_s, max_wait_s))
            if self._send is send_jobs_request and left_s < LONG_POLL_S:
                # The timeout also limits the wait for an unavailable router.
                reply = send_jobs_request(request, deadline=left_s + TIMEOUT_GRACE_S)
            else:
                reply = self._send(request)
            if self._has_ended(reply, deadline):
                return reply
            max_wait_s = LONG_POLL_S

    def __await__(self) -> Generator[Any, None, Any]:
        return self._result().__await__()

    async def _result(self) -> Any:
        reply = await effects.request_async(lambda: self._effect("result"), self._poll_async)
        return decode_job_result(reply)

    async def _poll_async(self, _key: str) -> Mapping[str, Any]:
        wait_s = jobs_api.SHORT_POLL_S
        while True:
            reply = await send_jobs_request_async(jobs_api.result(self.id, wait_s=wait_s))
            if self._has_ended(reply, None):
                return reply
            wait_s = LONG_POLL_S

    def _once(self, verb: str, send: Callable[[], T], body: bytes = b"") -> T:
        """Send a request about the job. A workflow's replay gets the same reply."""
        return effects.request(lambda: self._effect(verb, body), lambda _key: send())

    def _effect(self, verb: str, body: bytes = b"") -> Effect:
        return Effect(f"{verb} of a job", f"{self.id}\n".encode() + body, is_repeatable=True)

    def _has_ended(self, reply: Mapping[str, Any], deadline: float | None) -> bool:
        if reply["state"] in FINAL:
            return True
        if deadline is not None and time.monotonic() >= deadline:
            reason = f" ({reply['says']})" if reply.get("says") else ""
            raise DeadlineExceeded(
                f"timed out waiting for the job {self.id}, which is still {reply['state']}{reason}"
            )
        return False


def submitted(reply: jobs_api.Submitted) -> Job:
    """Return the job of a submission, and issue its warnings at the line that submitted it."""
    for text in reply.get("warnings", ()):
        _warn_caller(text)
    return Job(reply["id"])


def decode_job_result(reply: Mapping[str, Any]) -> Any:
    """Decode a finished job's result, or raise its `CallError`."""
    if "value" in reply or "body" in reply:
        if "failure" not in reply:
            return decode_content(reply)
        content_type, body = encoded_content(reply)
        result = Result(id="", content_type=content_type, http=reply["failure_http"], body=body)
        raise failed_responses.error_of(
            result.replace(id=reply["failure"].get("id")), reply.get("function", "")
        )
    default_error = {"code": "cancelled", "message": f"the job {reply['id']} was cancelled"}
    http = {"http": reply["failure_http"]} if "failure_http" in reply else {}
    raise Error(**default_error | reply.get("failure", {}) | http).exception()


def decode_content(fields: Mapping[str, Any]) -> Any:
    """Decode the result of a job or a step. Raises `ProtocolError`."""
    if "value" in fields and "types" not in fields:
        return fields["value"]
    return decode_value(*encoded_content(fields))


def encoded_content(fields: Mapping[str, Any]) -> tuple[str, bytes]:
    """Return the content type and the body of a `value` with its `types`, or of a `body`."""
    if "value" in fields:
        return with_types(JSON, fields.get("types", "")), json.dumps(fields["value"]).encode()
    body = fields["body"]
    return fields["content_type"], body if type(body) is bytes else b64decode(body)


def build_jobs_call(
    request: BuiltinRequest[Any], *, deadline: float = REQUEST_TIMEOUT_S + LONG_POLL_S
) -> Call:
    """Build the call for a request to `funker.jobs`.

    The call is idempotent: sending the same submission twice creates one job.
    """
    attachment = request.attachment()
    limit = max_json_size(max_body())
    call = call_encoding.request(
        JOBS,
        attachment or call_encoding.encode_value(request)[1],
        ATTACHED if attachment else request.json_type,
        deadline=deadline,
        idempotent=True,
        service=own_service(),
        limit=limit,
    )
    return call.replace(max_answer=limit)


def send_jobs_request(
    request: BuiltinRequest[T], *, deadline: float = REQUEST_TIMEOUT_S + LONG_POLL_S
) -> T:
    """Send a request to `funker.jobs`, and return the result. Raises a `CallError`."""
    call = build_jobs_call(request, deadline=deadline)
    if isinstance(request, jobs_api.RepeatableRequest):
        outcome = pool.ticketed().run(call, _run_routed)
    else:
        outcome = _run_routed(call)
    return request.result(outcome)


def _run_routed(call: Call) -> Result | Error:
    return pool.transport().run(call)


async def send_jobs_request_async(request: BuiltinRequest[T]) -> T:
    """Like `send_jobs_request`, over the running event loop's shared connection."""
    from funker.client.transport import event_loop  # importing asyncio takes 25 ms

    call = build_jobs_call(request)
    if isinstance(request, jobs_api.RepeatableRequest):
        outcome = await pool.ticketed().run_async(call, event_loop.run, pool.threads())
    else:
        outcome = await event_loop.run(call)
    return request.result(outcome)


def _warn_caller(text: str) -> None:
    """Issue a `UserWarning` at the first line outside this package."""
    level = 1
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_globals.get("__name__", "").startswith("funker."):
        frame = frame.f_back
        level += 1
    warnings.warn(text, stacklevel=level)
