"""The requests to `funker.jobs` that list and manage jobs, and read the call history. Pure."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Sequence
from typing import Any, NotRequired, TypedDict

from funker.client.builtin_request import BuiltinRequest
from funker.client.jobs_api import CompletedStep, JobStatus, Submitted
from funker.protocol.key_permissions import JOBS

#: How many of the newest jobs in each state are searched. Other queries wait during a search.
MAX_SEARCHED_JOBS = 10_000
#: The replay check's reason for a version that has removed a patch too early.
OLD_PATH_ERROR = (
    "the job needs the old path of the patch {!r}, but this version doesn't call `patched` with "
    "that name. Keep the call until such jobs have ended"
)


class ScheduleStatus(TypedDict):
    function: str
    schedule: str
    last_at: str | None
    last_id: str | None
    last_state: str | None
    next_at: str | None
    #: The scheduled times that got no run.
    skipped: int
    may_run: bool
    #: Why the schedule can't run, or "".
    says: str


class Retried(TypedDict):
    #: The selected jobs that aren't skipped.
    retried: int
    #: Their parents and children that run again, too. This and all other counts are omitted if 0.
    relatives: NotRequired[int]
    #: Children that run again only if their parent's replay waits for them.
    deferred: NotRequired[int]
    #: Children that were skipped, because their parent has handled the failure, or is cancelled.
    handled: NotRequired[int]
    #: Jobs whose key no longer exists, and which now belong to the caller.
    taken_over: NotRequired[int]
    #: Jobs that were skipped, because a later one has their debounce key.
    superseded: NotRequired[int]
    #: Jobs that were skipped, because they have run, and only their result didn't fit.
    too_large: NotRequired[int]
    #: Jobs that were skipped, because a retry could repeat an effect.
    may_have_run: NotRequired[int]


class Cancelled(TypedDict):
    cancelled: int
    cancelled_children: NotRequired[int]
    #: How many of all these aren't known to have stopped. Missing if there are none.
    unconfirmed: NotRequired[int]


class Removed(TypedDict):
    removed: int


class Transferred(TypedDict):
    transferred: int


class Dependents(TypedDict):
    count: int
    #: The oldest of them.
    jobs: list[JobStatus]


class PreviewName(TypedDict):
    is_free: bool


class ReplayInput(TypedDict):
    id: str
    function: str
    #: Empty if unknown.
    image: str
    #: In base64.
    body: str
    content_type: str
    http: Any


class WaitingPlace(TypedDict):
    #: One of the jobs that wait there.
    id: str
    jobs: int
    waits_for: str
    is_running: bool


class WaitingPlaces(TypedDict):
    places: list[WaitingPlace]
    #: False if the places have only the oldest jobs.
    is_complete: bool
    #: The number of all unfinished workflows.
    jobs: int


class HistoryGap(TypedDict):
    """`dropped` calls are missing before the Unix time `at`. If 0, an unknown number after it."""

    at: float
    dropped: int


class CallPage(TypedDict):
    #: The JSON form of `CallRecord`.
    calls: list[dict[str, Any]]
    gaps: list[HistoryGap]


def ls(
    *, function: str = "", state: str | None = None, search: str = "", limit: int
) -> BuiltinRequest[list[JobStatus]]:
    return BuiltinRequest(
        JOBS, "ls", function=function, state=state, search=search or None, limit=limit
    )


def schedules(*, function: str = "") -> BuiltinRequest[list[ScheduleStatus]]:
    return BuiltinRequest(JOBS, "schedules", function=function)


def run(function: str) -> BuiltinRequest[Submitted]:
    """An additional run of a schedule."""
    return BuiltinRequest(JOBS, "submit", function=function, manual_run=True)


def inspect(id: str) -> BuiltinRequest[dict[str, Any]]:
    return BuiltinRequest(JOBS, "inspect", id=id)


def retry(
    ids: Sequence[str], *, function: str = "", force: bool = False
) -> BuiltinRequest[Retried]:
    return BuiltinRequest(JOBS, "retry", ids=ids, function=function, force=force or None)


def record(id: str, name: str, content_type: str, body: bytes) -> BuiltinRequest[CompletedStep]:
    """Record the result of a step, in place of its handler."""
    encoded = b64encode(body).decode()
    return BuiltinRequest(JOBS, "record", id=id, name=name, body=encoded, content_type=content_type)


def remove(ids: Sequence[str], *, function: str = "") -> BuiltinRequest[Removed]:
    return BuiltinRequest(JOBS, "rm", ids=ids, function=function)


def transfer(ids: Sequence[str], *, from_key: str, to_key: str) -> BuiltinRequest[Transferred]:
    return BuiltinRequest(JOBS, "transfer", ids=ids, from_key=from_key, to_key=to_key)


def count(*, function: str = "") -> BuiltinRequest[dict[str, int]]:
    """The number of jobs in each state."""
    return BuiltinRequest(JOBS, "count", function=function)


def cancel_all(function: str) -> BuiltinRequest[Cancelled]:
    return BuiltinRequest(JOBS, "cancel_all", function=function)


def cancel_waiting(functions: Sequence[str]) -> BuiltinRequest[object]:
    return BuiltinRequest(JOBS, "cancel_waiting", functions=functions)


def dependents(key: str) -> BuiltinRequest[Dependents]:
    """The jobs that can't finish without this key."""
    return BuiltinRequest(JOBS, "dependents", key=key)


def claim_preview_name(name: str, project: str) -> BuiltinRequest[PreviewName]:
    """Assign a name to a project's previews, unless others have left jobs or calls under it."""
    return BuiltinRequest(JOBS, "claim_preview_name", name=name, project=project)


def waiting_places(function: str) -> BuiltinRequest[WaitingPlaces]:
    """The places where a function's unfinished workflows are, the most important first."""
    return BuiltinRequest(JOBS, "waiting_places", function=function)


def replay(id: str) -> BuiltinRequest[ReplayInput]:
    return BuiltinRequest(JOBS, "replay", id=id)


def calls(
    *,
    function: str,
    limit: int,
    id: str = "",
    since: float = 0.0,
    failed: bool = False,
    slowest: bool = False,
    after: str = "",
) -> BuiltinRequest[CallPage]:
    """`id` is a prefix of call IDs. `after` is the last call of the previous page."""
    return BuiltinRequest(
        JOBS,
        "calls",
        function=function,
        limit=limit,
        id=id,
        since=since,
        failed=failed,
        slowest=slowest or None,
        after=after or None,
    )


def tree(id: str) -> BuiltinRequest[list[dict[str, Any]]]:
    """The records of a call's ancestors and their descendants."""
    return BuiltinRequest(JOBS, "tree", id=id)
