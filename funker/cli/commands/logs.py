"""`funker logs`: the output of a function's replicas."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import call_history, options, output, router_address
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format
from funker.cli.session import Session
from funker.protocol.call_record import CallRecord
from funker.protocol.errors import FunctionNotFound, FunkerError, RouterUnavailable

if TYPE_CHECKING:
    from funker.backends.base import Backend
    from funker.backends.models import LogLine

#: Tolerated clock skew between a node and the controller, in seconds.
MAX_CLOCK_SKEW_S = 60.0
#: Margin around a proxied request, whose record has the time at which the gateway reported it.
REQUEST_MARGIN_S = 2.0


def logs(
    ctx: typer.Context,
    name: options.Service,
    follow: Annotated[
        bool, typer.Option("-f", "--follow", help="Follow the logs until Ctrl-C.")
    ] = False,
    tail: Annotated[
        str, typer.Option("-n", "--tail", metavar="N|all", help="Print only the last N lines.")
    ] = "all",
    since: Annotated[
        str | None,
        typer.Option(
            metavar="TIME", help="Show logs since this time, such as 10m or 2026-01-31T12:00."
        ),
    ] = None,
    timestamps: Annotated[
        bool, typer.Option("-t", "--timestamps", help="Show timestamps.")
    ] = False,
    call_id: Annotated[
        str | None,
        typer.Option(
            "--call", metavar="ID", help="Show the logs and the outcome of this call or job."
        ),
    ] = None,
    router: options.Router = None,
    format: options.BareOutput = None,
    json: Annotated[
        bool, typer.Option("--json", help="Print a JSON object for each line.")
    ] = False,
) -> None:
    """Show a function's logs.

    Lines that the function wrote to stderr go to stderr. With --call, all output of that call goes
    to stdout. If the logs no longer contain it, the last lines stored by the controller are shown.
    """
    json = options.resolve_format(format, json, default=Format.TABLE) is Format.JSON
    last = parse_tail(tail)
    start = None if since is None else options.parse_since(since, now=time.time())
    session: Session = ctx.obj
    if call_id is not None:
        incompatible_flags = {"--follow": follow, "--since": since, "--timestamps": timestamps}
        for flag in (flag for flag, value in incompatible_flags.items() if value):
            hint = "--call always prints the complete output."
            raise UsageError(f"--call and {flag} exclude each other", hint=hint)
        _show_call(session, name, call_id, router, tail=last, json=json)
        return
    for line in session.backend().logs(name, follow=follow, tail=last, since=start):
        if json:
            output.data(as_object(line))
            continue
        print_line(line, one_line(line, timestamps=timestamps))


def _show_call(
    session: Session, name: str, id: str, router: str | None, *, tail: int | None, json: bool
) -> None:
    """Print a call's output on stdout, and its outcome on stderr."""
    from funker.backends.errors import NoController

    record: CallRecord | None = None
    lookup_error: FunkerError | None = None
    try:
        with call_history.open_history(session, name, router) as history:
            record = history.find(id, flag="--call")
    except (NoController, RouterUnavailable, call_history.Forgotten) as error:
        if router_address.address(router):
            raise
        lookup_error = error
    lines: list[LogLine] = []
    if not router_address.address(router):
        try:
            lines = _lines_from_log(session.backend(), name, id.lower(), record)
        except FunctionNotFound:  # the log was removed with the function
            if record is None:
                raise
    if lookup_error and not lines:
        raise lookup_error
    if record and not lines:
        lines = _lines_from_record(record)
    for line in lines if tail is None else lines[max(0, len(lines) - tail) :]:
        output.data(as_object(line) if json else f"{line.text}\n")
    for text in call_history.describe_call(record, now=time.time()) if record else ():
        output.note(text)


def _lines_from_log(
    backend: Backend, name: str, id: str, record: CallRecord | None
) -> list[LogLine]:
    """Return the log lines of a call. Raises `UsageError` if the id prefix is ambiguous."""
    since = None
    if record and record.at is not None and record.run_ms is not None:
        duration_ms = (record.queue_ms or 0) + (record.start_ms or 0) + record.run_ms
        since = record.at - duration_ms / 1000 - MAX_CLOCK_SKEW_S
    id_prefix = record.id if record else id
    log = [*backend.logs(name, since=since)]
    lines = [line for line in log if line.call and line.call.startswith(id_prefix)]
    call_ids = {line.call for line in lines}
    if len(call_ids) > 1:
        raise UsageError(f"--call: {id} matches {len(call_ids)} calls", hint="Give more digits.")
    if record and record.method and not lines and (lines := _lines_during(record, log)):
        output.note("its replica's logs at that time, so lines may belong to other requests:")
    return lines


def _lines_during(request: CallRecord, log: list[LogLine]) -> list[LogLine]:
    """Return what a web server has logged around a request. Its lines don't name their request."""
    from datetime import datetime

    if request.at is None or request.run_ms is None or not request.replica:
        return []
    start = request.at - request.run_ms / 1000 - REQUEST_MARGIN_S
    end = request.at + REQUEST_MARGIN_S
    return [
        line
        for line in log
        if line.is_from(request.replica) and line.time and not line.call
        if start <= datetime.fromisoformat(line.time).timestamp() <= end
    ]


def _lines_from_record(record: CallRecord) -> list[LogLine]:
    """Return the tail of a call's output that is stored in its call record."""
    from funker.backends.models import LogLine

    return [
        LogLine(text=text, stream="stdout", replica=record.replica or "", call=record.id)
        for text in (record.output or "").splitlines()
    ]


def as_object(line: LogLine) -> str:
    """Format a line as JSON. The keys are always the same."""
    import json

    fields = {
        "time": line.time or None,
        "replica": line.replica,
        "node": line.node,
        "call": line.call or None,
        "stream": line.stream,
        "text": line.text,
    }
    return f"{json.dumps(fields, ensure_ascii=False)}\n"


def print_line(line: LogLine, text: str) -> None:
    """Print the text to the stream that the replica wrote the line to: stdout or stderr."""
    if line.stream == "stderr":
        output.note(text)
    else:
        output.data(f"{text}\n")


def one_line(line: LogLine, *, timestamps: bool) -> str:
    """Format a line like `docker service logs`: time, replica and node, then the text."""
    source = f"{line.replica}@{line.node}" if line.node else line.replica
    prefix = f"{line.time} " if timestamps and line.time else ""
    return f"{prefix}{source}    | {line.text}" if source else f"{prefix}{line.text}"


def parse_tail(text: str) -> int | None:
    """Parse `--tail`. None means all lines."""
    from funker.spec.parse.values import is_whole_number

    if text == "all":
        return None
    if is_whole_number(text):
        return int(text)
    raise UsageError(f"--tail: {text!r} isn't a number", hint="Write a number of lines, or `all`.")
