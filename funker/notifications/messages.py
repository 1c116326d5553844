"""The text of a notification. Pure."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Literal, NamedTuple

from funker.notifications.alerts import Change, ChangeKind
from funker.notifications.problems import is_event, shortened

#: A message lists at most this many changes, and counts the others.
MAX_LINES = 10

_LINE_PREFIXES = {
    ChangeKind.BEGAN: "Problem",
    ChangeKind.MISSED: "Began and ended",
    ChangeKind.ENDED: "Resolved",
    ChangeKind.REMINDER: "Still open",
}
_COUNT_LABELS = {
    ChangeKind.BEGAN: "new",
    ChangeKind.MISSED: "began and ended",
    ChangeKind.ENDED: "resolved",
    ChangeKind.REMINDER: "still open",
}
#: Characters that chat services interpret, and similar ones that they don't. There is no escape
#: syntax that all services share.
_INERT_CHARACTERS = str.maketrans(
    {
        "@": "\N{FULLWIDTH COMMERCIAL AT}",
        "<": "\N{SINGLE LEFT-POINTING ANGLE QUOTATION MARK}",
        ">": "\N{SINGLE RIGHT-POINTING ANGLE QUOTATION MARK}",
        "&": "\N{FULLWIDTH AMPERSAND}",
        "[": "\N{FULLWIDTH LEFT SQUARE BRACKET}",
        "]": "\N{FULLWIDTH RIGHT SQUARE BRACKET}",
        "*": "\N{ASTERISK OPERATOR}",
        "~": "\N{TILDE OPERATOR}",
        "|": "\N{BROKEN BAR}",
        "\\": "\N{FULLWIDTH REVERSE SOLIDUS}",
        "`": "'",
    }
)
#: An underscore is markup unless it is between two letters or digits.
_MARKUP_UNDERSCORE = re.compile(r"(?<![^\W_])_|_(?![^\W_])")


class Message(NamedTuple):
    title: str
    body: str
    #: Apprise's notification type, which some services show as a colour or an icon.
    type: Literal["info", "success", "failure"]
    #: The number of changes, including those that the body only counts.
    changes: int = 0


TEST_BODY = "Problems of functions and the controller are reported here."


def compose_test(swarm: str) -> Message:
    return Message(f"Funker on {swarm}: test message", TEST_BODY, "info")


def compose(changes: Sequence[Change], swarm: str = "") -> Message:
    """Return one message for the changes: new problems first, and causes before their effects."""
    kinds = [*ChangeKind]
    causes = {change.problem.cause for change in changes}

    def position(change: Change) -> tuple[object, ...]:
        function = change.problem.subject
        is_effect = bool(change.problem.cause)
        return kinds.index(change.kind), bool(function), is_effect, function not in causes, function

    # The changes of one problem stay in order, so that its last line has its present state.
    by_time = sorted(_with_merged_events(changes), key=lambda change: change.began_at or 0.0)
    latest = {change.problem.key: change for change in by_time}
    ordered = sorted(by_time, key=lambda change: position(latest[change.problem.key]))
    lines = [_line(change) for change in ordered[:MAX_LINES]]
    if omitted := ordered[MAX_LINES:]:
        lines.append(f"And {_counts(omitted)}: see `funker ls`")
    is_over = all(change.kind in (ChangeKind.MISSED, ChangeKind.ENDED) for change in changes)
    title = f"Funker problems{f' on {swarm}' if swarm else ''}: {_counts(ordered)}"
    return Message(title, "\n".join(lines), "success" if is_over else "failure", len(ordered))


def fitted(message: Message, max_chars: int) -> Message:
    """Return the message with as many whole lines as fit, and a count of the other changes.

    If not even the first line fits with the count, it is truncated.
    """
    if len(message.body) <= max_chars:
        return message
    lines = message.body.split("\n")
    for kept in range(len(lines) - 1, 0, -1):
        body = "\n".join([*lines[:kept], f"And {message.changes - kept} more: see `funker ls`"])
        if len(body) <= max_chars:
            return message._replace(body=body)
    return message._replace(body=shortened(lines[0], max_chars))


def _with_merged_events(changes: Sequence[Change]) -> Iterator[Change]:
    """Keep only the latest event of each function, so that repeats can't displace other lines."""
    events: dict[str, list[Change]] = {}
    for change in changes:
        if is_event(change.problem):
            events.setdefault(change.problem.subject, []).append(change)
        else:
            yield change
    for of_function in events.values():
        *earlier, latest = sorted(of_function, key=lambda change: change.began_at or 0.0)
        text = latest.problem.message + (f" (+{len(earlier)} earlier)" if earlier else "")
        yield latest._replace(problem=latest.problem._replace(message=text))


def _line(change: Change) -> str:
    line = f"{_LINE_PREFIXES[change.kind]}: {change.problem.message}"
    return line if change.began_at is None else f"{line} ({_times(change, change.began_at)} UTC)"


def _times(change: Change, began_at: float) -> str:
    """Return when the problem began and ended, in UTC."""
    began = datetime.fromtimestamp(began_at, UTC)
    if change.ended_at is None:
        return f"{'at' if is_event(change.problem) else 'since'} {began:%Y-%m-%d %H:%M}"
    ended = datetime.fromtimestamp(change.ended_at, UTC)
    day = "" if ended.date() == began.date() else f"{ended:%Y-%m-%d} "
    count = f"{change.occurrences} times " if change.occurrences > 1 else ""
    return f"{count}from {began:%Y-%m-%d %H:%M} to {day}{ended:%H:%M}"


def _counts(changes: Sequence[Change]) -> str:
    counts = Counter(change.kind for change in changes)
    return ", ".join(f"{count} {_COUNT_LABELS[kind]}" for kind, count in counts.items())


def without_markup(text: str) -> str:
    """Return the text in a form that no chat service reads as a mention, a link or formatting."""
    text = _MARKUP_UNDERSCORE.sub("\N{FULLWIDTH LOW LINE}", text.translate(_INERT_CHARACTERS))
    return text.replace("://", ":\N{ZERO WIDTH SPACE}//")
