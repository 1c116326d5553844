"""Queries for call records: recent ones from the router, older ones from the job service."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

from funker.admin import dashboard_api, jobs_admin_api
from funker.cli import output, router_address
from funker.cli.exit_codes import UsageError
from funker.cli.output import age, milliseconds
from funker.cli.session import Session
from funker.cli.views.call_tree import calls_in_tree
from funker.client.builtin_request import BuiltinRequest
from funker.names.lookup import FunctionNames
from funker.protocol.call_record import MAX_PATH_CHARS, CallRecord
from funker.protocol.errors import CallError, FunctionNotFound
from funker.protocol.key_permissions import JOBS
from funker.protocol.status import RouterStatus

if TYPE_CHECKING:
    from funker.backends.interfaces.connections import Controller

#: Number of hex digits of a call id shown in tables.
SHORT_ID_LENGTH = 12
#: Number of records to fetch when searching. The router keeps fewer per function. This is also the
#: job service's maximum page size, so `_stored_calls` paginates.
_SEARCH_LIMIT = 1000
#: Retention of per-minute rollups in the job service, in minutes.
ROLLUP_RETENTION_MINUTES = 7 * 24 * 60
#: Timeout for a query to the job service, in seconds.
_JOB_SERVICE_TIMEOUT_S = 5.0


def address_for_key(session: Session, router: str | None) -> str:
    """Return the router to read with the user's key file, or "" to read as an operator."""
    address = router_address.address(router)
    if address or not session.environ.get("FUNKER_KEY_FILE"):
        return address
    return session.local_router_address()


@contextlib.contextmanager
def open_history(session: Session, name: str | None, router: str | None) -> Iterator[History]:
    """Yield the call history of a function, or of all functions if `name` is None.

    A removed function is found only by its full name.
    """
    if address := address_for_key(session, router):
        with router_address.connect(address) as transport:
            status = RouterStatus.from_json(transport.query("status")) if name else RouterStatus()
            yield History(
                transport, *_resolve_function(name, lambda name: _full_name(status, name))
            )
        return
    from funker.backends.adopted_names import find_any

    backend = session.backend()
    resolved = _resolve_function(name, lambda name: find_any(backend, name).name)
    with backend.controller() as controller:
        yield History(controller, *resolved)


def _resolve_function(
    name: str | None, find: Callable[[str], str]
) -> tuple[str, FunctionNotFound | None]:
    """Return the function's full name, or else the given name and the lookup error."""
    try:
        return find(name) if name else "", None
    except FunctionNotFound as error:
        return name or "", error


T = TypeVar("T")


class Forgotten(UsageError):
    """Raised when neither the router nor the job service has a record of a call."""


class History:
    """The call history of one function, or of all functions if `function` is empty.

    The router has the most recent records, and the job service stores older ones. `not_found` is
    the lookup error of a function that doesn't exist. It is raised if there are no records either.
    """

    def __init__(
        self, router: Controller, function: str, not_found: FunctionNotFound | None = None
    ) -> None:
        self._router = router
        self.function = function
        self._not_found = not_found
        # The gaps in the history, by their time. Each page repeats them.
        self._gaps: dict[float, jobs_admin_api.HistoryGap] = {}

    def report_gaps(self) -> None:
        """Print a note for each gap in the records that were searched."""
        now = time.time()
        for text in dict.fromkeys(_describe_gap(gap, now=now) for gap in self._gaps.values()):
            output.note(text)

    def calls(
        self,
        *,
        id: str = "",
        since: float = 0.0,
        failed: bool = False,
        limit: int = 20,
        slowest: bool = False,
        after: str = "",
    ) -> list[CallRecord]:
        """Return finished calls, newest or slowest first.

        `id` is an id prefix. `after` is the pagination cursor: the previous page's last call id.
        """
        records = self._stored_calls(
            id=id, since=since, failed=failed, limit=limit, slowest=slowest, after=after
        )
        if after:  # the router has only the newest calls, which are on the first page
            return [*records.values()]
        is_filtered = bool(id or since or failed or slowest)
        recent = self._router.query(
            "calls",
            function=self.function,
            limit=max(limit, _SEARCH_LIMIT) if is_filtered else limit,
        )
        records |= {record["id"]: CallRecord.from_json(record) for record in recent}
        if not records and self._not_found is not None:
            raise self._not_found
        matches = [
            record
            for record in records.values()
            if record.id.startswith(id)
            and (record.at or 0.0) >= since
            and not (failed and record.outcome == "ok")
        ]
        matches.sort(
            key=lambda record: record.took_ms if slowest else record.at or 0.0, reverse=True
        )
        return matches[:limit]

    def tree(self, id: str) -> list[CallRecord]:
        """Return all calls in the trace of a call, including those that aren't stored yet."""
        stored = self._query_job_service(jobs_admin_api.tree(id)) or []
        recent = self._router.query("calls", function="", limit=_SEARCH_LIMIT)
        records = {fields["id"]: CallRecord.from_json(fields) for fields in [*stored, *recent]}
        return calls_in_tree([*records.values()], id) if id in records else []

    def payload_sample(self, id: str) -> Mapping[str, Any]:
        """Return a call's payload sample: its truncated input, result and traceback, if stored."""
        details = self._query_job_service(dashboard_api.call(id))
        return (details["contents"] if details else None) or {}

    def rollups(self, *, since: float) -> list[dict[str, Any]]:
        """Return the function's per-minute metrics, newest first, omitting idle minutes.

        For a range longer than 3 hours, each item covers several minutes.
        """
        if self._not_found is not None:
            raise self._not_found
        minutes = round((time.time() - since) / 60)
        request = dashboard_api.function(
            self.function, minutes=min(max(minutes, 1), ROLLUP_RETENTION_MINUTES)
        )
        if (details := self._query_job_service(request)) is None:
            return []
        series = details["minutes"]
        return [
            {
                "at": series["first"] + index * series["step_s"],
                "calls": calls,
                "errors": series["errors"][index],
                "median_ms": series["median_ms"][index],
                "p95_ms": series["p95_ms"][index],
            }
            for index, calls in reversed([*enumerate(series["calls"])])
            if calls
        ]

    def find(self, id: str, *, flag: str) -> CallRecord:
        """Return the call with this id or id prefix, or the latest call of the job with this id.

        The call may still be running. Raises `Forgotten`, or `UsageError` if the id is
        malformed, ambiguous, or belongs to another function. `flag` is the option with the id.
        """
        id_prefix = id.lower()
        name = self.function
        list_command = f"`funker calls {name}`".replace(" `", "`")
        if not re.fullmatch(r"[0-9a-f]{1,32}", id_prefix):
            raise UsageError(
                f"{flag}: {id!r} isn't the id of a call", hint=f"{list_command} lists them."
            )
        if len(id_prefix) < 32:
            matches = self.calls(id=id_prefix, limit=_SEARCH_LIMIT)
        elif (record := self._router.query("call", id=id_prefix)) is not None:
            matches = [CallRecord.from_json(record)]
        else:
            matches = [*self._stored_calls(function="", id=id_prefix).values()]
        if name != JOBS and all(record.function == JOBS for record in matches):
            # `funker submit` prints the job's id: find the job's latest call.
            recent = self.calls(limit=_SEARCH_LIMIT) if len(id_prefix) == 32 else []
            job_calls = [call for call in recent if (call.source or "").endswith(f":{id_prefix}")]
            matches = job_calls[:1] or ([] if name else matches)
        if not matches:
            self.report_gaps()
            raise self._not_found or Forgotten(
                f"{flag}: call {id} of {name or 'any function'} isn't on record",
                hint=f"{list_command} lists the calls on record.",
            )
        if len(matches) > 1:
            examples = ", ".join(record.id[:SHORT_ID_LENGTH] for record in matches[:5])
            raise UsageError(
                f"{flag}: {id} matches {len(matches)} calls: {examples}", hint="Give more digits."
            )
        (call,) = matches
        if name and call.function != name:
            raise UsageError(
                f"{flag}: the call {id} belongs to {call.function}, not to {name}",
                hint=f"`funker logs {call.function} --call {id}`",
            )
        return call

    def _stored_calls(self, *, limit: int = _SEARCH_LIMIT, **filters: Any) -> dict[str, CallRecord]:
        """Fetch records from the job service page by page, and return them by id."""
        records: dict[str, CallRecord] = {}
        filters = {"function": self.function, **filters}
        while len(records) < limit:
            page_size = min(limit - len(records), _SEARCH_LIMIT)
            if (
                page := self._query_job_service(jobs_admin_api.calls(limit=page_size, **filters))
            ) is None:
                break
            self._gaps |= {gap["at"]: gap for gap in page["gaps"]}
            records |= {record["id"]: CallRecord.from_json(record) for record in page["calls"]}
            if len(page["calls"]) < page_size:
                break
            filters["after"] = page["calls"][-1]["id"]
        return records

    def _query_job_service(self, request: BuiltinRequest[T]) -> T | None:
        """Send a request to the job service. Warn and return None if that fails."""
        from funker.client.jobs import build_jobs_call

        jobs = RouterStatus.from_json(self._router.query("status")).functions.get(JOBS)
        # Only keys that may call `funker.jobs` see its status.
        if jobs is not None and not jobs.free + jobs.busy:
            output.warn("earlier calls are missing: the job service isn't running")
            return None
        try:
            call = build_jobs_call(request, deadline=_JOB_SERVICE_TIMEOUT_S).replace(
                function=request.function
            )
            return request.result(self._router.run(call))
        except CallError as error:
            output.warn(f"earlier calls are missing: {error.message}")
            return None


def _describe_gap(gap: jobs_admin_api.HistoryGap, *, now: float) -> str:
    ago = age(now - gap["at"])
    if gap["dropped"]:
        return f"{gap['dropped']} calls until {ago} ago are missing: there were too many to store"
    return (
        f"a router was killed or restarted less than {ago} ago: "
        "calls of its last second may be missing"
    )


def _full_name(status: RouterStatus, name: str) -> str:
    """Resolve a function name as the router does. Raises like `FunctionNames.choose`."""
    names = {
        function: function_status.names or ()
        for function, function_status in status.functions.items()
    }
    return FunctionNames(names).resolve(name)


def display_text(text: str, max_length: int) -> str:
    """Truncate untrusted text, and escape its control characters."""
    text = text if text.isprintable() else ascii(text)[1:-1]
    return text if len(text) <= max_length else f"{text[: max_length - 1]}…"


def describe_call(record: CallRecord, *, now: float) -> list[str]:
    """Return a one-line summary of a call, followed by the lines of its error message."""
    location = f" on {record.replica}" if record.replica else ""
    summary = f"call {record.id} of {record.function}: "
    if record.method:
        request = display_text(f"{record.method} {record.path}", MAX_PATH_CHARS)
        summary += f"{request} {record.status or '-'} "
    summary += f"{record.outcome}{location}"
    if record.run_ms is not None and record.at is not None:
        summary += f", {age(now - record.at)} ago"
        summary += f" (queued {milliseconds(record.queue_ms)}"
        summary += f", of which cold start {milliseconds(record.cold_ms)}" if record.cold_ms else ""
        summary += f", start {milliseconds(record.start_ms)}"
        summary += f", run {milliseconds(record.run_ms)})"
    return [summary, *(f"  {line}" for line in (record.message or "").splitlines())]
