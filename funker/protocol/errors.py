"""The exceptions that a call can fail with.

A failed call has exactly one of these codes. Each code's class specifies who is at fault, and
whether retrying is always safe because the function never started:

    at fault       code
    the caller     payload_too_large, unauthorized, function_not_found, ambiguous_function,
                   cancelled, bad_request
    the function   function_error, function_timeout, function_crashed, init_failed
    the platform   replica_lost, queue_full, deadline_exceeded, protocol_error, router_unavailable

ERROR messages carry the same errors. `CallError.fields()` returns the fields of the message, and
`call_error(...)` rebuilds the exception on the receiving side.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, ClassVar

from funker.protocol.response import Response

#: The HTTP statuses that a `CallerError` may have.
CALLER_STATUSES = range(400, 500)
#: Those for which jobs and steps use their retries: Request Timeout and Too Many Requests.
RETRIED_CALLER_STATUSES = (408, 429)
#: The message of `replica_lost` for a resend without a body, if no router has dispatched the call.
NEVER_DISPATCHED = "no replica knows the call"


class FunkerError(Exception):
    """The base class of all errors that Funker raises.

    `message` describes the problem, and names the file, field or function. `hint` suggests a fix,
    or is empty.
    """

    # The exit status of the `funker` command. `funker.cli.exit_codes` lists them all.
    exit_code: ClassVar[int] = 125

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint

    def add_hint(self, sentence: str) -> None:
        """Append a sentence to the hint."""
        self.hint = f"{self.hint} {sentence}".strip()


class CallError(FunkerError):
    """A call failed. Each code has a subclass."""

    #: The error code, such as `function_error`.
    code: ClassVar[str] = ""
    #: The HTTP status of responses with this error.
    status: int = 500
    #: The function's response, if the call has failed by a status of 400 or more.
    response: Response | None = None
    #: Who is at fault: `caller`, `function` or `platform`.
    fault: ClassVar[str] = "platform"
    #: Whether this code always implies that the function didn't start.
    safe: ClassVar[bool] = False

    def __init__(
        self,
        message: str,
        *,
        hint: str = "",
        id: str | None = None,
        function: str = "",
        replica: str = "",
        retry_safe: bool | None = None,
        permanent: bool = False,
        exception_type: str = "",
        traceback: str = "",
        output_tail: str = "",
    ) -> None:
        super().__init__(message, hint=hint)
        #: The id of the call, if known.
        self.id = id
        #: The name of the function.
        self.function = function
        #: The replica that ran the call, if known.
        self.replica = replica
        #: Whether the function is guaranteed not to have started, so that retrying is safe.
        self.retry_safe = self.safe if retry_safe is None else retry_safe
        #: Whether a retry is certain to fail in the same way, for example because the function's
        #: return value can't be serialized.
        self.permanent = permanent
        #: The type of the exception that the handler raised.
        self.exception_type = exception_type
        #: The traceback of the handler's exception.
        self.traceback = traceback
        #: The last lines that the call printed.
        self.output_tail = output_tail

    def fields(self) -> dict[str, Any]:
        """Return the fields of the ERROR message: `messages.Error(**fields)`."""
        return {
            "id": self.id,
            "code": self.code,
            "message": self.message,
            "hint": self.hint,
            "function": self.function,
            "replica": self.replica,
            "retry_safe": self.retry_safe,
            "permanent": self.permanent,
            "exception_type": self.exception_type,
            "traceback": self.traceback,
            "output_tail": self.output_tail,
        }


class FunctionError(CallError):
    """Raised when the handler raised an exception, responded with 5xx, or has an invalid result.

    Fix the handler. The error includes its traceback, or its `response`. Arguments that don't fit
    the handler's parameters are the caller's fault, and have HTTP status 400.
    """

    code = "function_error"
    exit_code = 1
    fault = "function"


class BadRequest(FunctionError):
    """Raised when arguments don't fit their annotations, or a body is invalid, as broken JSON is.

    Fix the request. The handler didn't run, unless it has raised a `CallerError`, which has this
    code with a status of its own.
    """

    code = "bad_request"
    status = 400
    fault = "caller"


class CallerError(BadRequest):
    """Raised by a handler to refuse a call, with an HTTP status and a public message.

    Fix the request. A handler writes `raise funker.CallerError("no such order", status=404)`. The
    status is between 400 and 499, and `headers` are added to the HTTP response. The call isn't
    retried, and doesn't count as a failure of the function. Callers also get this error for a
    response with such a status.
    """

    #: Whether another function has raised it. A handler that doesn't catch such an error has
    #: failed: the status and the message weren't meant for its own caller.
    is_received = False

    def __init__(
        self,
        message: str,
        *,
        status: int | None = None,
        headers: Mapping[str, str] | Iterable[Iterable[str]] = (),
        **details: Any,
    ) -> None:
        status = self.status if status is None else status
        if not isinstance(message, str):
            raise TypeError("the message must be a str, as in CallerError('gone', status=410)")
        if not isinstance(status, int) or status not in CALLER_STATUSES:
            raise ValueError(f"status={status!r} isn't a number from 400 to 499")
        super().__init__(message, **details)
        self.status = int(status)  # an HTTPStatus is an int, too
        pairs = headers.items() if isinstance(headers, Mapping) else headers
        #: Pairs of name and value.
        self.headers = [(name, value) for name, value in pairs]
        body = {"error": self.code, "message": message, "hint": self.hint}  # as over HTTP
        self.response = Response.received(body, self.status, self.headers, "application/json")

    def fields(self) -> dict[str, Any]:
        return super().fields() | {"http": {"status": self.status, "headers": self.headers}}


class FunctionTimeout(CallError):
    """Raised when the handler ran longer than its timeout and was killed.

    Make the handler faster, or raise `--timeout`.
    """

    code = "function_timeout"
    status = 504
    exit_code = 124
    fault = "function"


class FunctionCrashed(CallError):
    """Raised when the handler's process died before returning: exit, abort or out of memory.

    Check the last output. After SIGKILL, raise `--limit-memory`.
    """

    code = "function_crashed"
    status = 502
    exit_code = 1
    fault = "function"


class FunctionNotFound(CallError):
    """Raised when no function has this name.

    `funker ls` lists the functions of this backend.
    """

    code = "function_not_found"
    status = 404
    exit_code = 127
    fault = "caller"
    safe = True


class AmbiguousFunction(CallError):
    """Raised when a short name matches several functions. The message lists them.

    Use the full name, such as `shop_add`.
    """

    code = "ambiguous_function"
    status = 404
    exit_code = 2
    fault = "caller"
    safe = True


class InitFailed(CallError):
    """Raised when the handler can't begin: it is missing, or an import or a hook fails.

    Deploy a version that can be loaded.
    """

    code = "init_failed"
    status = 502
    exit_code = 1
    fault = "function"
    safe = True


class ReplicaLost(CallError):
    """Raised when the replica was lost during the call. The function may have run.

    Check the node. If calls can safely run twice, deploy with `--idempotent`.
    """

    code = "replica_lost"
    status = 502


class QueueFull(CallError):
    """Raised when too many calls are queued, or functions that call each other are deadlocked.

    Reduce the call rate, or allow more replicas or a longer deadline.
    """

    code = "queue_full"
    status = 429
    safe = True


class DeadlineExceeded(CallError):
    """Raised when the deadline of the call passed.

    Allow more replicas or a longer deadline.
    """

    code = "deadline_exceeded"
    status = 504
    exit_code = 124


class Cancelled(CallError):
    """Raised when the call was cancelled."""

    code = "cancelled"
    status = 499
    exit_code = 1
    fault = "caller"


class PayloadTooLarge(CallError):
    """Raised when a body or a header is too large.

    Stream the data, or raise `--max-body`.
    """

    code = "payload_too_large"
    status = 413
    exit_code = 2
    fault = "caller"


class Unauthorized(CallError):
    """Raised when the key is unknown, or doesn't allow the call.

    Use a key for this function: `funker keys create`, or `--may-call` for functions.
    """

    code = "unauthorized"
    status = 403
    exit_code = 4
    fault = "caller"
    safe = True


class ProtocolError(CallError):
    """Raised when a message violates the wire protocol. The function didn't start."""

    code = "protocol_error"
    status = 502


class RouterUnavailable(CallError):
    """Raised when no router can be reached.

    Run `funker up`, or check the address and the firewall.
    """

    code = "router_unavailable"
    status = 503


#: The exception class of each error code.
CODES: dict[str, type[CallError]] = {cls.code: cls for cls in CallError.__subclasses__()}
CODES[BadRequest.code] = BadRequest


def caller_status(code: str, http: Mapping[str, Any] | None) -> int:
    """Return the status if these fields of an ERROR message are a `CallerError`'s, or else 0."""
    status = http["status"] if http and code == CallerError.code else 0
    return status if status in CALLER_STATUSES else 0


def is_final_status(status: int) -> bool:
    """Whether a job or a step that has failed with this status must not be retried."""
    return status in CALLER_STATUSES and status not in RETRIED_CALLER_STATUSES


def is_interrupted(error: BaseException) -> bool:
    """Whether a call has ended without a word from its handler, which may have had its effect."""
    kinds = (FunctionTimeout, FunctionCrashed, ReplicaLost, DeadlineExceeded, RouterUnavailable)
    return isinstance(error, kinds) and not error.retry_safe


def call_error(code: str, message: str, **details: Any) -> CallError:
    """Build the exception for the fields of an ERROR message.

    An unknown code, which a newer peer may send, results in a plain `CallError` with that code.
    """
    details.pop("process", None)  # used only for call records
    has_invalid_arguments = details.pop("invalid_arguments", None)
    http = details.pop("http", None)
    if status := caller_status(code, http):
        error = CallerError(message, status=status, headers=http["headers"], **details)
        error.is_received = True
        return error
    cls = CODES.get(code)
    if cls is None:
        cls = type("CallError", (CallError,), {"code": code})
    failure = cls(message, **details)
    if has_invalid_arguments:
        failure.status = BadRequest.status
    return failure
