"""What `funker up` does when the job store changes, on both backends.

A backend identifies each store with a string of its choice, in which `DEFAULT` is its own SQLite
file. It remembers the stores that the controller has left, until their jobs have been moved.
`funker.jobs.move` does the work on the databases.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any, Literal, Protocol, Self

from funker.backends.errors import BackendError, ControllerFailed
from funker.progress_log import report_progress, report_warning

DEFAULT = ""
#: The module to run with an `Action` as its argument.
PROGRAM = "funker.jobs.move"
#: The start of each line in which `PROGRAM` reports its progress.
_PROGRESS = "progress: "
#: Format version of a stored `StoreHistory`.
_FORMAT = 1
_INTERRUPTED = (
    "a move of the jobs was interrupted, and they may not be listed or run until it is settled. To "
    "finish it, repeat `funker up --move-jobs` with the same FUNKER_STORE. Without that variable, "
    "the command undoes the move"
)

Action = Literal["inspect", "check", "move"]


@dataclass(frozen=True, kw_only=True)
class StoreHistory:
    in_use: str
    #: Other stores that may have jobs.
    earlier: tuple[str, ...] = ()
    #: Whether a move has begun and not ended.
    is_moving: bool = False

    def switched_to(self, store: str) -> Self:
        earlier = _others([*self.earlier, self.in_use], store)
        return dataclasses.replace(self, in_use=store, earlier=earlier)

    def without(self, stores: Iterable[str]) -> Self:
        return dataclasses.replace(self, earlier=_others(self.earlier, *stores))

    def to_json(self) -> dict[str, Any]:
        return {"format": _FORMAT, **dataclasses.asdict(self), "earlier": [*self.earlier]}

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        """Raises `BackendError` for the format of a later release."""
        if fields["format"] > _FORMAT:
            raise BackendError(
                "the list of job stores was written by a later release of Funker",
                hint="Use that release, or a later one.",
            )
        earlier = tuple(fields["earlier"])
        return cls(in_use=fields["in_use"], earlier=earlier, is_moving=fields["is_moving"])


@dataclass(frozen=True, kw_only=True)
class StoreReport:
    """The output of `PROGRAM`."""

    #: The names of the stores, without passwords.
    old: str = "the previous job store"
    new: str = "the new job store"
    #: Whether both are one store, as after a change of the password.
    is_same: bool = False
    #: Whether the old store doesn't exist.
    is_missing: bool = False
    #: The unfinished jobs in the old store, or after a move, those that were moved.
    unfinished: int = 0
    #: See `funker.jobs.move.merge.Counts`.
    jobs: int = 0
    duplicates: int = 0
    altered: int = 0
    error: str = ""
    hint: str = ""
    #: The store that was being opened when `error` occurred.
    failed: Literal["old", "new"] = "old"

    @classmethod
    def parse(cls, lines: Iterable[str]) -> Self:
        """Read the program's output. Without a report in it, its last line is the error."""
        last = ""
        for line in lines:
            if line.startswith("{"):
                return cls(**json.loads(line))
            if not line.startswith(_PROGRESS):
                last = line.strip() or last
        return cls(error=last or "the program that reads it was killed")


class JobStores(Protocol):
    """A backend's access to its job stores."""

    def run(self, action: Action, old: str, new: str) -> StoreReport:
        """Run `PROGRAM` for two stores, and pass its output to `show_progress` meanwhile."""

    def save(self, history: StoreHistory) -> None: ...

    def job_service_stopped(self) -> AbstractContextManager[None]:
        """Stop the job service during the block. After an error, it resumes on its old store."""

    def switch(self, store: str) -> None:
        """Make the job service use this store from its next start on."""


def show_progress(line: str) -> None:
    """Show a line of `PROGRAM`, if it is about the progress."""
    if line.startswith(_PROGRESS):
        report_progress(line.removeprefix(_PROGRESS).strip())


def require_no_jobs_left(stores: JobStores, history: StoreHistory, store: str) -> None:
    """Raise `ControllerFailed` if a change to `store` may leave unfinished jobs behind."""
    if store == history.in_use:
        return
    report = stores.run("inspect", history.in_use, store)
    if report.error:
        raise ControllerFailed(
            f"can't tell whether {report.old} has unfinished jobs: {report.error}",
            hint="Try again when it can be read. To change the store anyway, add `--new-jobs`.",
        )
    if report.unfinished and not report.is_same:
        raise ControllerFailed(
            f"{_count(report.unfinished, 'unfinished job')} would stay behind in {report.old}",
            hint="Add `--move-jobs` to take the jobs along, or `--new-jobs` to leave them there.",
        )


def warn_of_jobs_left(stores: JobStores, history: StoreHistory, store: str) -> None:
    """Record that the controller now uses `store`, and warn of jobs that stay behind."""
    updated = history.switched_to(store)
    if history.is_moving:
        report_warning(_INTERRUPTED)
    if store != history.in_use:
        report = stores.run("inspect", history.in_use, store)
        advice = "To move the jobs to the new store, now or later: `funker up --move-jobs`"
        if report.error:
            report_warning(
                f"can't read {report.old}: {report.error}. Its unfinished jobs, if any, stay "
                f"behind and don't run. {advice}"
            )
        elif report.is_same or report.is_missing:
            updated = updated.without([history.in_use])
        elif report.unfinished:
            jobs = _count(report.unfinished, "unfinished job")
            report_warning(f"{jobs} will stay behind in {report.old}, and won't run. {advice}")
    stores.save(updated)


def move_jobs(stores: JobStores, history: StoreHistory, store: str) -> list[str]:
    """Move the jobs of all other stores to `store`, and switch to it. Return a line per change.

    Raises `ControllerFailed`, and then the old store stays in use.
    """
    report_progress("checking the job stores")
    others = history.switched_to(store).earlier
    checks = {old: stores.run("check", old, store) for old in others}
    sources = [
        old for old, each in checks.items() if not (each.error or each.is_same or each.is_missing)
    ]
    unreadable = {old: report for old, report in checks.items() if report.error}
    for old, report in unreadable.items():
        # A store that was left long ago may be gone, and must not block every later move.
        is_only_task = not sources and store == history.in_use
        if report.failed == "new" or old == history.in_use or is_only_task:
            raise _error(report, "Nothing was moved, and the job store is the same as before.")
        report_warning(f"can't read {report.old}, so its jobs aren't moved: {report.error}")
    finished = StoreHistory(in_use=store, earlier=tuple(unreadable))
    if not sources and store == history.in_use:
        stores.save(finished)
        report_progress("no other store has jobs to move")
        return []
    earlier = _others([*history.earlier, store], history.in_use)
    lines = []
    with stores.job_service_stopped():
        stores.save(dataclasses.replace(history, earlier=earlier, is_moving=True))
        # The store in use is last, so that it still has its jobs if another one fails.
        for old in sources:
            report_progress(f"moving the jobs of {checks[old].old}")
            try:
                report = stores.run("move", old, store)
            except KeyboardInterrupt:
                report_warning(_INTERRUPTED)
                raise
            if report.error:
                raise _error(report, "No job is lost. Repeat the command to finish the move.")
            lines.append(_describe_move(report))
        stores.switch(store)
        stores.save(finished)
    if history.is_moving and store == history.in_use:
        lines.append("undid the interrupted move: the job store is the same as before it")
    return lines


def _describe_move(report: StoreReport) -> str:
    """Return the line for a finished move, and warn of what it had to change."""
    if report.duplicates:
        report_warning(
            f"{_count(report.duplicates, 'unfinished job')} had the idempotency key, event or "
            "scheduled run of a job in the new store, and won't run. See "
            "`funker jobs ls --state dead`"
        )
    if report.altered:
        report_warning(
            f"{_count(report.altered, 'row')} had a value that the new store can't hold, such as "
            "text with NUL, which was replaced"
        )
    jobs = f"{_count(report.jobs, 'job')} ({report.unfinished} unfinished)"
    return f"moved {jobs} from {report.old} to {report.new}"


def _error(report: StoreReport, outcome: str) -> ControllerFailed:
    hint = f"{report.hint} {outcome}".strip()
    return ControllerFailed(f"can't move the jobs: {report.error}", hint=hint)


def _others(stores: Iterable[str], *excluded: str) -> tuple[str, ...]:
    return tuple(store for store in dict.fromkeys(stores) if store not in excluded)


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"
