"""The requests to `funker.page`, `funker.sign-in` and `funker.signatures`. Pure.

The result types list only the fields that Python code reads. The dashboard reads more.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NotRequired, TypedDict

from funker.client.builtin_request import BuiltinRequest
from funker.protocol.key_permissions import DASHBOARD_FUNCTION, SIGN_IN, SIGNATURES


class Invitation(TypedDict):
    code: str


class SignedIn(TypedDict):
    #: Missing if the code is used or expired.
    token: NotRequired[str]


class ToolEntry(TypedDict):
    name: str
    #: The value of the function's signature label.
    label: str
    is_idempotent: bool


class SignatureEntry(TypedDict):
    name: str
    #: The value of the function's signature label.
    label: str
    is_public: bool


class SignatureList(TypedDict):
    functions: list[SignatureEntry]


class FunctionSummary(TypedDict):
    name: str
    calls: int
    errors: int
    median_ms: float | None
    p95_ms: float | None
    #: The function's conditions, in their JSON form.
    troubles: list[dict[str, Any]]
    #: `WaitingJobs` as JSON, or None if they are unknown.
    waiting_jobs: dict[str, Any] | None


class FunctionSummaries(TypedDict):
    functions: list[FunctionSummary]


class TimeSeries(TypedDict):
    """One point every `step_s` seconds, from the Unix time `first`."""

    first: int
    step_s: int
    calls: list[int]
    errors: list[int]
    median_ms: list[float | None]
    p95_ms: list[float | None]


class FunctionDetails(FunctionSummary):
    minutes: TimeSeries
    #: The JSON of the handler's `Signature`.
    signature: dict[str, Any]


class CallDetails(TypedDict):
    #: The payload sample: the start of the input, the result and the traceback, if recorded.
    contents: dict[str, Any] | None


class FailedJob(TypedDict):
    id: str
    #: The first line of its error.
    error: str


class FailureCount(TypedDict):
    count: int
    #: The Unix time at which the latest of these jobs failed.
    last_at: float
    #: That job. Only for keys that may see the jobs of all callers.
    latest: NotRequired[FailedJob]


class FailedJobCounts(TypedDict):
    """Failed jobs that haven't been retried or removed, by function. Omits functions with none."""

    failed: dict[str, FailureCount]
    #: Jobs that didn't run because their key was removed or lacks the permission.
    unauthorized: dict[str, FailureCount]
    #: Whether `failed` covers only the latest failed jobs, because there are too many.
    is_partial: NotRequired[bool]


#: `WaitingJobs` as JSON, by function. Omits functions with none.
WaitingJobCounts = dict[str, dict[str, Any]]


class TicketCallCounts(TypedDict):
    """The calls of `funker.jobs` that have used a ticket, which the router doesn't count."""

    #: The job service that has responded. Each counts only its own calls, since its start.
    replica: str
    outcomes: dict[str, int]


def functions(
    *, bypass_cache: bool = True, names: Sequence[str] = ()
) -> BuiltinRequest[FunctionSummaries]:
    """The cache is the one that dashboards share. Without `names`, it lists all functions."""
    only = {"names": [*names]} if names else {}
    return BuiltinRequest(DASHBOARD_FUNCTION, "functions", new=bypass_cache, **only)


def failed_jobs() -> BuiltinRequest[FailedJobCounts]:
    return BuiltinRequest(DASHBOARD_FUNCTION, "failed_jobs")


def waiting_jobs() -> BuiltinRequest[WaitingJobCounts]:
    return BuiltinRequest(DASHBOARD_FUNCTION, "waiting_jobs")


def ticket_calls() -> BuiltinRequest[TicketCallCounts]:
    return BuiltinRequest(DASHBOARD_FUNCTION, "ticket_calls")


def function(name: str, *, minutes: int) -> BuiltinRequest[FunctionDetails]:
    return BuiltinRequest(DASHBOARD_FUNCTION, "function", name=name, minutes=minutes)


def call(id: str) -> BuiltinRequest[CallDetails]:
    return BuiltinRequest(DASHBOARD_FUNCTION, "call", id=id)


def tools(*, bypass_cache: bool) -> BuiltinRequest[list[ToolEntry]]:
    return BuiltinRequest(DASHBOARD_FUNCTION, "tools", new=bypass_cache)


def signatures() -> BuiltinRequest[SignatureList]:
    return BuiltinRequest(SIGNATURES, "ls")


def invite(token: str, *, lifetime_s: float | None = None) -> BuiltinRequest[Invitation]:
    return BuiltinRequest(DASHBOARD_FUNCTION, "invite", token=token, lasts=lifetime_s)


def invite_to_app(credential: str, *, lifetime_s: float) -> BuiltinRequest[Invitation]:
    """`credential` is the SHA-256 of a key's token."""
    return BuiltinRequest(
        DASHBOARD_FUNCTION, "invite_to_app", credential=credential, lasts=lifetime_s
    )


def sign_in(code: str) -> BuiltinRequest[SignedIn]:
    return BuiltinRequest(SIGN_IN, "sign_in", code=code)
