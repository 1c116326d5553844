"""Draws a trace as a call tree with a waterfall chart, for `funker calls --tree`. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from funker.cli.output import milliseconds
from funker.protocol.call_record import CallRecord

#: Width of the waterfall chart, in characters.
_WIDTH = 30


def connected(records: Sequence[CallRecord], id: str) -> list[CallRecord]:
    """Return the records that belong to the same tree as the call `id`, in any order."""
    by_id = {record.id: record for record in records}
    below: defaultdict[str, list[str]] = defaultdict(list)
    for record in records:
        below[record.parent or ""].append(record.id)
    found = []
    top = id
    known = set()
    while (parent := by_id[top].parent) in by_id and parent not in known:
        known.add(top)
        top = parent or ""
    waiting = [top]
    while waiting:
        found.append(by_id[one := waiting.pop()])
        waiting += [each for each in below[one] if each != top]
    return found


def drawn(records: Sequence[CallRecord], id: str) -> Iterator[str]:
    """Yield a line for each call in a tree: function name, timeline bar, duration and error.

    The call `id` is marked with an asterisk. Children are sorted by start time.
    """
    ids = {record.id for record in records}
    below: defaultdict[str, list[CallRecord]] = defaultdict(list)
    for record in sorted(records, key=_began):
        parent = record.parent or ""
        below[parent if parent in ids else ""].append(record)
    rows = [*_rows(below, "", "")]
    first = min(map(_began, records))
    last = max(_began(record) + record.took_ms / 1000 for record in records)
    widest = max(len(prefix + record.function) for prefix, record in rows)
    for prefix, record in rows:
        name = f"{prefix}{record.function}".ljust(widest)
        bar = _bar(_began(record) - first, record, max(last - first, 0.001))
        mark = "*" if record.id == id else " "
        error = ""
        if record.outcome != "ok":
            message = (record.message or "").strip().partition("\n")[0]
            error = f"  {record.outcome}: {message}" if message else f"  {record.outcome}"
        yield f"{name} {mark} {bar} {milliseconds(record.took_ms):>7}{error}".rstrip()


def _began(record: CallRecord) -> float:
    return (record.at or 0.0) - record.took_ms / 1000


def _rows(
    below: defaultdict[str, list[CallRecord]], parent: str, indent: str
) -> Iterator[tuple[str, CallRecord]]:
    children = below.pop(parent, [])
    for record in children:
        is_last = record is children[-1]
        edge = "" if not parent else "└ " if is_last else "├ "
        yield indent + edge, record
        deeper = "" if not parent else "  " if is_last else "│ "
        yield from _rows(below, record.id, indent + deeper)


def _bar(after_s: float, record: CallRecord, whole_s: float) -> str:
    """Draw a call's timeline bar: dots for the time in the queue, a line for the rest."""
    scale = _WIDTH / whole_s
    start = min(round(after_s * scale), _WIDTH - 1)
    length = max(1, min(round(record.took_ms / 1000 * scale), _WIDTH - start))
    waiting = min(round((record.queue_ms or 0) / 1000 * scale), length - 1)
    return (" " * start + "·" * waiting + "━" * (length - waiting)).ljust(_WIDTH)
