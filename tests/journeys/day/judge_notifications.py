"""Checks the notifications against the outages. Does no I/O.

- Each outage longer than two minutes is reported once, and resolved once it is over.
- Nothing is reported that `funker ls` hasn't shown.
- In the calm period, nothing is reported but the versions that users have broken on purpose.

Outages are the periods in which `funker ls` shows a problem, and the bad versions of
`OUTAGE_FUNCTION`. `judge.judge_listings` checks `funker ls` itself against the ledger.
"""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from tests.journeys.day.judge import BAD_VERSION
from tests.journeys.day.ledger import Fault, Listing, Violation

MIN_OUTAGE_S = 120.0
#: The function whose calls fail for longer than that, on purpose.
OUTAGE_FUNCTION = "pantry"
#: Seconds from an outage's beginning to its message: the delay, the rate limit, and a margin.
MESSAGE_TIMEOUT_S = 60.0 + 300.0 + 90.0
#: Seconds from an outage's end to its resolution, likewise.
RESOLUTION_TIMEOUT_S = 300.0 + 300.0 + 120.0
#: A message may be repeated if its sender is killed within this many seconds of it.
REPEAT_WINDOW_S = 5.0
#: Faults that may kill the reconciler.
KILLS_RECONCILER = ("reconciler", "agent", "node", "drain")
#: Kinds of problems that are reported again when they happen again.
REPEATED_KINDS = ("jobs", "rollback")

_LINE = re.compile(r"(Problem|Resolved|Began and ended): (?:([\w.-]+): )?(.*)")
_KINDS = {
    "start": "Can't start",
    "crash": "In a crash loop",
    "circle": r".*\(deadlock\)$",
    "errors": r"Every call fails|\d+ % fail",
    "jobs": r"\d+ failed job",
    "schedule": "Can't run its schedule|Has missed",
    "due": "Due jobs",
    "rollback": "Rolled back",
}


class Notification(NamedTuple):
    at: float
    body: str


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


def judge_notifications(
    notifications: Sequence[Notification],
    *,
    listings: Sequence[Listing],
    faults: Sequence[Fault],
    calm_until: float,
) -> Iterator[Violation]:
    """Yield each message that is missing, repeated or unfounded."""
    if not listings:
        return
    shown = _shown_periods(listings)
    reported: defaultdict[Subject, list[Period]] = defaultdict(list)
    for at, label, subject in _lines(notifications):
        periods = reported[subject]
        is_open = bool(periods) and periods[-1].ended == math.inf
        if is_open == (label == "Resolved"):
            if is_open:
                periods[-1].ended = at
            else:
                periods.append(Period(at, math.inf if label == "Problem" else at))
        elif subject.function and subject.kind not in REPEATED_KINDS:
            last_at = max((p.began if is_open else p.ended for p in periods), default=-math.inf)
            if not _was_sender_killed(last_at, faults):
                yield _fault(at, "doubled", f"{subject}: `{label}` is repeated or out of order")
        if label == "Problem" and at <= listings[-1].ended:
            yield from _check_cause(subject, at, shown[subject], faults, calm_until)

    outages = [(subject, period) for subject in shown for period in shown[subject]]
    outages += [
        (Subject(fault.target, "errors"), Period(fault.began, fault.ended))
        for fault in faults
        if (fault.kind, fault.target) == (BAD_VERSION, OUTAGE_FUNCTION)
    ]
    for subject, outage in outages:
        if outage.ended - outage.began > MIN_OUTAGE_S and subject.kind != "rollback":
            yield from _check_outage(
                subject, outage, shown[subject], reported[subject], listings[-1].ended
            )


def _check_cause(
    subject: Subject,
    at: float,
    shown: Iterable[Period],
    faults: Iterable[Fault],
    calm_until: float,
) -> Iterator[Violation]:
    is_deliberate = any(
        (fault.kind, fault.target) == (BAD_VERSION, subject.function) and fault.began <= at
        for fault in faults
    )
    if at < calm_until and not is_deliberate:
        yield _fault(at, "wrong", f"{subject} is reported in the calm period")
    # A rollback is sent at once, so the next deploy or this message may precede any listing of it.
    elif not (subject.kind == "rollback" and is_deliberate) and not any(
        period.began <= at <= period.ended + MESSAGE_TIMEOUT_S for period in shown
    ):
        yield _fault(at, "wrong", f"{subject} is reported, but `funker ls` showed no problem")


def _check_outage(
    subject: Subject,
    outage: Period,
    shown: Iterable[Period],
    reported: Sequence[Period],
    day_ended: float,
) -> Iterator[Violation]:
    due_at = outage.began + MESSAGE_TIMEOUT_S
    reports = [p for p in reported if p.began <= due_at and p.ended >= outage.began + MIN_OUTAGE_S]
    if not reports:
        if due_at <= day_ended:
            yield _fault(due_at, "lost", f"{subject}: an outage has no message")
        return
    if subject.function and reports[-1].ended < outage.ended:
        yield _fault(reports[-1].ended, "wrong", f"{subject} is resolved during its outage")
    due_at = outage.ended + RESOLUTION_TIMEOUT_S
    has_recurred = any(
        period.ended > outage.ended + 60 and period.began <= due_at for period in shown
    )
    if reports[-1].ended > due_at and due_at <= day_ended and not has_recurred:
        yield _fault(due_at, "lost", f"{subject}: an outage has no resolution")


def _lines(notifications: Iterable[Notification]) -> Iterator[tuple[float, str, Subject]]:
    for at, body in notifications:
        for line in filter(None, map(_LINE.fullmatch, body.splitlines())):
            label, function, text = line.groups()
            kind = next((kind for kind, words in _KINDS.items() if re.match(words, text)), text)
            yield at, label, Subject(function, kind) if function else Subject()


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
    return any(
        fault.kind in KILLS_RECONCILER and abs(fault.began - at) <= REPEAT_WINDOW_S
        for fault in faults
    )


def _fault(at: float, kind: str, message: str) -> Violation:
    return Violation(at, "notifications", kind, message)
