"""Checks the notifications against the outages.

- Each outage longer than two minutes is reported once, and resolved once it is over.
- Nothing is reported that `funker ls` hasn't shown.
- In the calm period, nothing is reported but the versions that users have broken on purpose.

Outages are the periods in which `funker ls` shows a problem, and the bad versions of
`OUTAGE_FUNCTION`. `listings` checks `funker ls` itself against the ledger.
"""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from tests.faults.judge import excuses
from tests.faults.judge.verdict import DUPLICATE, LOST, WRONG, Violation
from tests.faults.kinds import BAD_VERSION
from tests.faults.ledger import Fault, Ledger, Listing, Notification

MIN_OUTAGE_S = 120.0
#: The function whose calls fail for longer than that, on purpose.
OUTAGE_FUNCTION = "pantry"
#: Seconds from an outage's beginning to its message: the delay, the rate limit, and a margin.
MESSAGE_TIMEOUT_S = 60.0 + 300.0 + 90.0
#: Seconds from an outage's end to its resolution, likewise.
RESOLUTION_TIMEOUT_S = 300.0 + 300.0 + 120.0
#: A problem that still shows this many seconds after an outage's end has recurred.
RECURRENCE_S = 60.0

#: A line has a label, perhaps a function, a text, and the problem's times.
_LINE = re.compile(r"(Problem|Resolved|Began and ended): (?:([\w.-]+): )?(.*?)(?: \([^()]* UTC\))?")
_KINDS = {
    "start": "Can't start|Can't wake|No replica is ready",
    "crash": "In a crash loop",
    "circle": r".*\(deadlock\)$",
    "errors": r"Every call fails|\d+ % fail",
    "jobs": r"\d+ failed job",
    "schedule": "Can't run its schedule|Has missed",
    "due": "Due jobs",
    "rollback": "Rolled back",
}


class Subject(NamedTuple):
    """A function and a kind of problem. Both are empty for the controller."""

    function: str = ""
    kind: str = ""

    def __str__(self) -> str:
        return f"{self.function} ({self.kind})" if self.function else "the controller"


@dataclass
class Period:
    began: float
    ended: float = math.inf

    @property
    def is_long(self) -> bool:
        return self.ended - self.began > MIN_OUTAGE_S


_INJECTED = Subject(OUTAGE_FUNCTION, "errors")


def check(ledger: Ledger, calm_until: float) -> Iterator[Violation]:
    """Yield each message that is missing, repeated or unfounded."""
    if not ledger.listings:
        return
    run_ended = ledger.listings[-1].ended
    shown = _shown_periods(ledger.listings)
    reported, repetitions = _reported_periods(ledger)
    yield from repetitions
    for at, label, subject in _lines(ledger.notifications):
        if label != "Resolved" and at <= run_ended:
            yield from _check_cause(subject, at, shown[subject], ledger.faults, calm_until)

    outages = [(subject, period) for subject in shown for period in shown[subject]]
    outages += [(_INJECTED, period) for period in _injected_outages(ledger)]
    for subject, outage in outages:
        if outage.is_long and subject.kind != "rollback":
            yield from _check_outage(subject, outage, shown[subject], reported[subject], run_ended)


def had_message_due(ledger: Ledger) -> bool:
    """Whether the message about an injected outage has arrived, or is overdue."""
    reported = _reported_periods(ledger)[0][_INJECTED]
    return bool(ledger.listings) and any(
        _reports_of(outage, reported) or _is_message_due(outage, ledger.listings[-1].ended)
        for outage in _injected_outages(ledger)
    )


def had_resolution_due(ledger: Ledger) -> bool:
    """Whether the resolution of an injected outage has arrived, or is overdue."""
    reported = _reported_periods(ledger)[0][_INJECTED]
    shown = _shown_periods(ledger.listings)[_INJECTED]
    return bool(ledger.listings) and any(
        reports[-1].ended < math.inf or _is_resolution_due(outage, shown, ledger.listings[-1].ended)
        for outage in _injected_outages(ledger)
        if (reports := _reports_of(outage, reported))
    )


def is_outage_reported(notifications: Iterable[Notification], since: float) -> bool:
    """Whether a message has named the failing calls of `OUTAGE_FUNCTION` since this time."""
    return any(at >= since and subject == _INJECTED for at, _, subject in _lines(notifications))


def _injected_outages(ledger: Ledger) -> list[Period]:
    periods = [
        Period(fault.began, fault.ended)
        for fault in ledger.faults
        if (fault.kind, fault.function) == (BAD_VERSION, OUTAGE_FUNCTION)
    ]
    return [period for period in periods if period.is_long]


def _reported_periods(ledger: Ledger) -> tuple[defaultdict[Subject, list[Period]], list[Violation]]:
    """Return the periods from each message to its resolution, and the lines that don't fit."""
    reported: defaultdict[Subject, list[Period]] = defaultdict(list)
    violations = []
    for at, label, subject in _lines(ledger.notifications):
        periods = reported[subject]
        is_open = bool(periods) and periods[-1].ended == math.inf
        if is_open == (label == "Resolved"):
            if is_open:
                periods[-1].ended = at
            else:
                periods.append(Period(at, math.inf if label == "Problem" else at))
        # All problems of the controller have one subject, so a second one isn't a repetition.
        elif subject.function and subject.kind not in excuses.REPEATED_PROBLEMS:
            last_at = max((p.began if is_open else p.ended for p in periods), default=-math.inf)
            if not _was_sender_killed(last_at, ledger.faults):
                message = f"{subject}: `{label}` is repeated or out of order"
                violations.append(_violation(at, DUPLICATE, message))
    return reported, violations


def _check_cause(
    subject: Subject,
    at: float,
    shown: Iterable[Period],
    faults: Iterable[Fault],
    calm_until: float,
) -> Iterator[Violation]:
    is_deliberate = any(
        (fault.kind, fault.function) == (BAD_VERSION, subject.function) and fault.began <= at
        for fault in faults
    )
    if at < calm_until and not is_deliberate:
        yield _violation(at, WRONG, f"{subject} is reported in the calm period")
    # A rollback is sent at once, so the next deploy or this message may precede any listing of it.
    elif not (subject.kind == "rollback" and is_deliberate) and not any(
        period.began <= at <= period.ended + MESSAGE_TIMEOUT_S for period in shown
    ):
        yield _violation(at, WRONG, f"{subject} is reported, but `funker ls` showed no problem")


def _check_outage(
    subject: Subject,
    outage: Period,
    shown: Iterable[Period],
    reported: Sequence[Period],
    run_ended: float,
) -> Iterator[Violation]:
    if not (reports := _reports_of(outage, reported)):
        if _is_message_due(outage, run_ended):
            due_at = outage.began + MESSAGE_TIMEOUT_S
            yield _violation(due_at, LOST, f"{subject}: an outage has no message")
        return
    resolved_at = reports[-1].ended
    if subject.function and resolved_at < outage.ended:
        yield _violation(resolved_at, WRONG, f"{subject} is resolved during its outage")
    due_at = outage.ended + RESOLUTION_TIMEOUT_S
    if resolved_at > due_at and _is_resolution_due(outage, shown, run_ended):
        yield _violation(due_at, LOST, f"{subject}: an outage has no resolution")


def _reports_of(outage: Period, reported: Iterable[Period]) -> list[Period]:
    return [
        report
        for report in reported
        if report.began <= outage.began + MESSAGE_TIMEOUT_S
        and report.ended >= outage.began + MIN_OUTAGE_S
    ]


def _is_message_due(outage: Period, now: float) -> bool:
    return outage.began + MESSAGE_TIMEOUT_S <= now


def _is_resolution_due(outage: Period, shown: Iterable[Period], now: float) -> bool:
    """Never true if the problem has recurred (`excuses.RECURRING_PROBLEM`)."""
    due_at = outage.ended + RESOLUTION_TIMEOUT_S
    has_recurred = any(
        period.ended > outage.ended + RECURRENCE_S and period.began <= due_at for period in shown
    )
    return due_at <= now and not has_recurred


def _lines(notifications: Iterable[Notification]) -> Iterator[tuple[float, str, Subject]]:
    for notification in notifications:
        for line in filter(None, map(_LINE.fullmatch, notification.body.splitlines())):
            label, function, text = line.groups()
            kind = next((kind for kind, words in _KINDS.items() if re.match(words, text)), text)
            yield notification.at, label, Subject(function, kind) if function else Subject()


def _shown_periods(listings: Iterable[Listing]) -> defaultdict[Subject, list[Period]]:
    """Return the periods in which consecutive listings show each problem."""
    periods: defaultdict[Subject, list[Period]] = defaultdict(list)
    previous: set[Subject] = set()
    for listing in listings:
        current = {
            Subject(function["name"], condition["kind"])
            for function in listing.functions
            for condition in function["troubles"]
            if condition["level"] == "bad" or condition["kind"] == "rollback"
        }
        if any(function["controller"] for function in listing.functions):
            current.add(Subject())
        for subject in current:
            if subject not in previous:
                periods[subject].append(Period(listing.began))
            periods[subject][-1].ended = listing.began
        previous = current
    return periods


def _was_sender_killed(at: float, faults: Iterable[Fault]) -> bool:
    excuse = excuses.REPEATED_MESSAGE
    return any(
        fault.kind in excuse.faults and abs(fault.began - at) <= excuse.seconds for fault in faults
    )


def _violation(at: float, kind: str, message: str) -> Violation:
    return Violation(at, "notifications", kind, message)
