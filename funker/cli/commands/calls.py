"""`funker calls`: call history, traces and per-minute metrics."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from textwrap import indent
from typing import Annotated, Any

import typer

from funker.cli import options, output
from funker.cli.call_history import SHORT_ID_LENGTH, display_text, open_history
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, age, columns_of, milliseconds, render, size
from funker.cli.session import Session
from funker.cli.views.call_tree import draw_tree
from funker.protocol.call_record import CallRecord

#: Maximum length of a function name (Docker's limit for service names).
MAX_NAME_LENGTH = 63

_COLUMNS = columns_of(
    "id",
    "function",
    "outcome",
    "queued",
    "start",
    "run",
    "cpu",
    "memory",
    "source",
    "replica",
    "age",
)

#: The columns for a web app, whose requests have no start time, CPU time or memory of their own.
_REQUEST_COLUMNS = columns_of(
    "id", "function", "outcome", "status", "method", "path", "queued", "run", "replica", "age"
)
#: The columns that are added if some of the calls are HTTP requests.
_HTTP_COLUMNS = columns_of("status", "method", "path")
#: Paths are truncated to this length in tables.
_MAX_PATH_LENGTH = 60
_ROLLUP_COLUMNS = {
    "TIME": "at",
    "CALLS": "calls",
    "ERRORS": "errors",
    "P50": "median",
    "P95": "p95",
}
#: Default range of `--by-minute`, in seconds: the longest range with one-minute resolution.
_DEFAULT_ROLLUP_RANGE_S = 3 * 3600.0


class Order(StrEnum):
    """The values of `--sort`."""

    TIME = "time"
    DURATION = "duration"


def calls(
    ctx: typer.Context,
    name: options.MaybeService = None,
    last: Annotated[
        int, typer.Option("-n", "--last", metavar="N", min=1, help="Show the last N calls.")
    ] = 20,
    since: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="Show calls that ended since this time, such as 10m or 2026-01-31T12:00.",
        ),
    ] = None,
    failed: Annotated[bool, typer.Option("--failed", help="Show only failed calls.")] = False,
    sort: Annotated[
        Order,
        typer.Option(help="Show the latest calls first, or the slowest of all stored calls."),
    ] = Order.TIME,
    after: Annotated[
        str | None,
        typer.Option(
            metavar="ID", help="Pagination: show the calls that follow this one in the list."
        ),
    ] = None,
    tree: Annotated[
        str | None,
        typer.Option(
            metavar="ID",
            help="Show this call's trace as a tree, with requests and responses.",
        ),
    ] = None,
    by_minute: Annotated[
        bool,
        typer.Option(
            "--by-minute",
            help="Show a function's call count, errors and latency (p50, p95) per minute.",
        ),
    ] = False,
    router: options.Router = None,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """List recent calls with their outcome and latency, newest first."""
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    if tree is not None:
        _show_tree(ctx.obj, name, tree, router, output_format)
        return
    now = time.time()
    start = 0.0 if since is None else options.parse_since(since, now=now)
    if by_minute:
        if name is None:
            raise UsageError("the function's name is missing", hint="funker calls NAME --by-minute")
        if failed or sort is not Order.TIME or after:
            raise UsageError("--by-minute counts all calls", hint="Leave out the other options.")
        with open_history(ctx.obj, name, router) as history:
            minutes = history.rollups(since=start or now - _DEFAULT_ROLLUP_RANGE_S)[:last]
        if output_format is Format.TABLE:
            minutes = [_rollup_row(rollup) for rollup in minutes]
        output.data(render(minutes, output_format, columns=_ROLLUP_COLUMNS, key="at"))
        return
    with open_history(ctx.obj, name, router) as history:
        id = after and history.find(after, flag="--after").id
        slowest = sort is Order.DURATION
        history_records = history.calls(
            since=start, failed=failed, limit=last, slowest=slowest, after=id or ""
        )
        history.report_gaps()
    if output_format is Format.TABLE:
        records = [_row(record, now=now) for record in history_records]
    else:
        records = [record.to_json() for record in history_records]
    output.data(render(records, output_format, columns=_columns_for(history_records), key="id"))


def _columns_for(records: Sequence[CallRecord]) -> Mapping[str, str]:
    if not any(record.method for record in records):
        return _COLUMNS
    if all(record.method and record.cpu_us is None for record in records):
        return _REQUEST_COLUMNS
    return {**_COLUMNS, **_HTTP_COLUMNS}


def _show_tree(
    session: Session, name: str | None, id: str, router: str | None, output_format: Format
) -> None:
    with open_history(session, name, router) as history:
        call = history.find(id, flag="--tree")
        records = history.tree(call.id) or [call]
        payload_sample = history.payload_sample(call.id) if output_format is Format.TABLE else {}
    if output_format is not Format.TABLE:
        items = [record.to_json() for record in records]
        output.data(render(items, output_format, columns=_COLUMNS, key="id"))
        return
    output.data("".join(f"{line}\n" for line in draw_tree(records, call.id)))
    sections = {
        "input": payload_sample.get("input") or payload_sample.get("query"),
        "response": payload_sample.get("answer"),
        "traceback": payload_sample.get("traceback") or call.frames,
        "output": call.output,
    }
    for title, text in sections.items():
        if text:
            output.data(f"\n{title}:\n{indent(text.rstrip(), '  ')}\n")


def _format_cpu_time(cpu_us: int | None) -> str:
    """Format CPU time. Short times get a decimal, since many calls use under a millisecond."""
    if cpu_us is None or cpu_us >= 10_000:
        return milliseconds(None if cpu_us is None else cpu_us / 1000)
    return f"{cpu_us / 1000:.1f}ms"


def _rollup_row(rollup: Mapping[str, Any]) -> dict[str, object]:
    return {
        "at": datetime.fromtimestamp(rollup["at"]).astimezone().strftime("%Y-%m-%d %H:%M"),
        "calls": rollup["calls"],
        "errors": rollup["errors"],
        "median": milliseconds(rollup["median_ms"]),
        "p95": milliseconds(rollup["p95_ms"]),
    }


def _row(record: CallRecord, *, now: float) -> dict[str, object]:
    return {
        "id": record.id[:SHORT_ID_LENGTH],
        "function": display_text(record.function, MAX_NAME_LENGTH),
        "outcome": record.outcome,
        "status": record.status or "-",
        "method": display_text(record.method or "-", _MAX_PATH_LENGTH),
        "path": display_text(record.path or "-", _MAX_PATH_LENGTH),
        "queued": milliseconds(record.queue_ms),
        "start": milliseconds(record.start_ms),
        "run": milliseconds(record.run_ms),
        "cpu": _format_cpu_time(record.cpu_us),
        "memory": size(record.memory),
        "source": f"mcp:{record.caller}"
        if record.source == "mcp"
        else (record.source or "-").partition(":")[0],
        "replica": record.replica or "-",
        "age": "-" if record.at is None else age(now - record.at),
    }
