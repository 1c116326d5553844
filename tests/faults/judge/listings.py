"""Checks that `funker ls` reports failing calls, and raises no alarm without a cause."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from tests.faults import kinds, symptoms
from tests.faults.judge import excuses
from tests.faults.judge.errors import Error, errors_of
from tests.faults.judge.excuses import Excuse
from tests.faults.judge.verdict import WRONG, Violation
from tests.faults.ledger import Fault, Ledger, Listing

#: Seconds until `funker ls` has to report that calls fail, and that they don't fail any more.
REPORT_DELAY_S = 60.0
#: `funker ls` counts the calls of the last 5 to 6 minutes. These bounds have a margin.
MIN_WINDOW_S, MAX_WINDOW_S = 240.0, 390.0
#: `funker ls` doesn't report fewer failed calls than these.
MIN_FAILURES = 3


def check(ledger: Ledger) -> Iterator[Violation]:
    """Yield a violation when a listing begins to be wrong about a function or the controller."""
    errors = list(errors_of(ledger))
    previous: dict[str, str] = {}
    for listing in ledger.listings:
        current = dict(_mistakes(listing, ledger, errors))
        for subject in sorted(current.keys() - previous.keys()):
            yield Violation(listing.ended, "funker-ls", WRONG, f"{subject}: {current[subject]}")
        previous = current


def had_failures_to_report(ledger: Ledger) -> bool:
    return any(
        _has_to_report(function["name"], listing, ledger)
        for listing in ledger.listings
        for function in listing.functions
    )


def had_healthy_functions(ledger: Ledger) -> bool:
    """Whether any listing had a function for which an alarm would have been false."""
    return any(
        not _has_bad_version(function["name"], listing, ledger.faults)
        for listing in ledger.listings
        if not _applies(excuses.MISSING_REPLICAS, listing, ledger.faults)
        for function in listing.functions
    )


def _mistakes(
    listing: Listing, ledger: Ledger, errors: Sequence[Error]
) -> Iterator[tuple[str, str]]:
    """Yield the subject and the description of each mistake."""
    for function in listing.functions:
        name, warnings = function["name"], function["controller"]
        if warnings and not _applies(excuses.CONTROLLER_WARNING, listing, ledger.faults):
            yield "controller", f"nothing is wrong, but it says: {warnings[0]['says']}"
        if _has_to_report(name, listing, ledger):
            reported = {condition["kind"] for condition in function["troubles"]}
            if not warnings and reported.isdisjoint({"errors", "start", "crash"}):
                yield name, "calls fail, but it doesn't say so"
        elif not _has_bad_version(name, listing, ledger.faults):
            for condition in function["troubles"]:
                is_alarm = condition["level"] == "bad"
                if is_alarm and not _has_cause(condition, name, listing, ledger, errors):
                    yield name, f"nothing is wrong, but it says: {condition['says']}"


def _applies(excuse: Excuse, listing: Listing, faults: Iterable[Fault]) -> bool:
    return any(
        fault.began <= listing.ended
        and listing.began <= excuses.recovered_at(fault) + excuse.seconds
        for fault in faults
        if fault.kind in excuse.faults
    )


def _bad_versions(name: str, faults: Iterable[Fault]) -> list[Fault]:
    return [fault for fault in faults if (fault.kind, fault.function) == (kinds.BAD_VERSION, name)]


def _has_bad_version(name: str, listing: Listing, faults: Iterable[Fault]) -> bool:
    return any(
        version.began <= listing.ended and listing.began <= version.ended + REPORT_DELAY_S
        for version in _bad_versions(name, faults)
    )


def _has_to_report(name: str, listing: Listing, ledger: Ledger) -> bool:
    """Whether the function's current version fails, according to calls that are old enough."""
    if _applies(excuses.RESET_METRICS, listing, ledger.faults):
        return False
    for version in _bad_versions(name, ledger.faults):
        if listing.ended <= min(version.ended, version.repair_began):
            first = max(version.began, listing.ended - MIN_WINDOW_S)
            last = listing.began - REPORT_DELAY_S
            failures = sum(
                call.failed and call.function == name and first <= call.at <= last
                for call in ledger.call_results
            )
            if failures >= MIN_FAILURES:
                return True
    return False


def _has_cause(
    condition: Mapping[str, Any],
    name: str,
    listing: Listing,
    ledger: Ledger,
    errors: Sequence[Error],
) -> bool:
    """Whether the ledger supports a function's alarm."""

    def is_recent(error: Error, seconds: float) -> bool:
        return error.since <= listing.ended and listing.began <= error.at + seconds

    failed_jobs = [
        job
        for job in ledger.jobs
        if job.function == name and job.has_failed and job.ended <= listing.ended
    ]
    if condition["kind"] == "jobs":
        return bool(failed_jobs)
    if condition["kind"] == "errors":
        users = {each.user for each in ledger.function_users if each.function == name}
        return any(listing.began <= job.ended + MAX_WINDOW_S for job in failed_jobs) or any(
            error.user in users and is_recent(error, MAX_WINDOW_S) for error in errors
        )
    if condition["kind"] == "circle" and any(
        error.symptom == symptoms.DEADLOCK and is_recent(error, excuses.PAST_DEADLOCK.seconds)
        for error in errors
    ):
        return True
    return _applies(excuses.MISSING_REPLICAS, listing, ledger.faults)
