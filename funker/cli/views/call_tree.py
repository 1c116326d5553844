"""Draws a trace as a call tree with a waterfall chart, for `funker calls --tree`. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from funker.cli.output import milliseconds
from funker.protocol.call_record import CallRecord

#: Width of the waterfall chart, in characters.
_BAR_WIDTH = 30


def calls_in_tree(records: Sequence[CallRecord], id: str) -> list[CallRecord]:
    """Return the records that belong to the same tree as the call `id`, in any order."""
    by_id = {record.id: record for record in records}
    children: defaultdict[str, list[str]] = defaultdict(list)
    for record in records:
        children[record.parent or ""].append(record.id)
    tree = []
    root = id
    visited = set()
    while (parent := by_id[root].parent) in by_id and parent not in visited:
        visited.add(root)
        root = parent or ""
    stack = [root]
    while stack:
        call_id = stack.pop()
        tree.append(by_id[call_id])
        stack += [child for child in children[call_id] if child != root]
    return tree


def draw_tree(records: Sequence[CallRecord], id: str) -> Iterator[str]:
    """Yield a line for each call in a tree: function name, timeline bar, duration and error.

    The call `id` is marked with an asterisk. Children are sorted by start time.
    """
    ids = {record.id for record in records}
    children_by_parent: defaultdict[str, list[CallRecord]] = defaultdict(list)
    for record in sorted(records, key=_start_time):
        parent = record.parent or ""
        children_by_parent[parent if parent in ids else ""].append(record)
    rows = [*_rows(children_by_parent, "", "")]
    trace_start = min(map(_start_time, records))
    trace_end = max(_start_time(record) + record.took_ms / 1000 for record in records)
    name_width = max(len(prefix + record.function) for prefix, record in rows)
    for prefix, record in rows:
        name = f"{prefix}{record.function}".ljust(name_width)
        bar = _bar(_start_time(record) - trace_start, record, max(trace_end - trace_start, 0.001))
        mark = "*" if record.id == id else " "
        error = ""
        if record.outcome != "ok":
            message = (record.message or "").strip().partition("\n")[0]
            error = f"  {record.outcome}: {message}" if message else f"  {record.outcome}"
        yield f"{name} {mark} {bar} {milliseconds(record.took_ms):>7}{error}".rstrip()


def _start_time(record: CallRecord) -> float:
    return (record.at or 0.0) - record.took_ms / 1000


def _rows(
    children_by_parent: defaultdict[str, list[CallRecord]], parent: str, indent: str
) -> Iterator[tuple[str, CallRecord]]:
    children = children_by_parent.pop(parent, [])
    for record in children:
        is_last = record is children[-1]
        edge = "" if not parent else "└ " if is_last else "├ "
        yield indent + edge, record
        child_indent = "" if not parent else "  " if is_last else "│ "
        yield from _rows(children_by_parent, record.id, indent + child_indent)


def _bar(offset_s: float, record: CallRecord, total_s: float) -> str:
    """Draw a call's timeline bar: dots for the time in the queue, a line for the rest."""
    scale = _BAR_WIDTH / total_s
    start = min(round(offset_s * scale), _BAR_WIDTH - 1)
    length = max(1, min(round(record.took_ms / 1000 * scale), _BAR_WIDTH - start))
    waiting = min(round((record.queue_ms or 0) / 1000 * scale), length - 1)
    return (" " * start + "·" * waiting + "━" * (length - waiting)).ljust(_BAR_WIDTH)
