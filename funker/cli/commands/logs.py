"""`funker logs`: the output of the replicas of a function or a project."""

from __future__ import annotations

import collections
import itertools
import time
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import call_history, lost_logs, options, output
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, as_json
from funker.cli.projects import current_project
from funker.cli.session import Session
from funker.protocol.call_record import CallRecord
from funker.protocol.errors import FunctionNotFound, FunkerError, RouterUnavailable

if TYPE_CHECKING:
    from funker.backends.interfaces.function_reader import FunctionReader
    from funker.backends.models import LogLine

#: Margin around a proxied request, whose record has the time at which the gateway reported it.
REQUEST_MARGIN_S = 2.0
#: Maximum length of the list of functions in a hint.
_MAX_HINT_CHARS = 200


def logs(
    ctx: typer.Context,
    name: Annotated[
        str | None,
        options.function_argument(
            "The function or adopted service. Default: the function of this directory, or else all "
            "functions of the project.",
            with_adopted=True,
        ),
    ] = None,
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
    environment: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="An environment of the project. Without NAME, the default is FUNKER_ENVIRONMENT.",
        ),
    ] = None,
    router: options.Router = None,
    format: options.BareOutput = None,
    json: Annotated[
        bool, typer.Option("--json", help="Print a JSON object for each line.")
    ] = False,
) -> None:
    """Show the logs of a function or a project.

    Lines that the function wrote to stderr go to stderr. With --call, all output of that call goes
    to stdout. If the logs no longer contain that call, or a recent one that has failed, the call
    history supplies its last lines and its stack's frames.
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
    names = [name] if name is not None and not environment else _select(session, name, environment)
    if call_id is not None:
        if len(names) > 1:
            hint = "Write `funker logs NAME --call ID`. `funker calls` shows each call's function."
            raise UsageError("--call needs the function's name", hint=hint)
        _show_call(session, names[0], call_id, router, tail=last, json=json)
        return
    backend = session.backend()
    streams = [backend.logs(each, follow=follow, tail=last, since=start) for each in names]
    lines: Iterable[LogLine] = _merged(streams, follow=follow)
    if last is None or (last and not follow):
        lost = [iter(lost_logs.of_failed_calls(session, each, router, start)) for each in names]
        lines = _with_lost(lines, _merged(lost, follow=False), follow=follow, tail=last)
    for line in lines:
        if json:
            output.data(as_object(line), needs_reader=True)
            continue
        print_line(line, one_line(line, timestamps=timestamps))


def _select(session: Session, name: str | None, environment: str | None) -> list[str]:
    """Return the deployed functions that the project or the current directory stands for.

    Raises `UsageError` or `FunctionNotFound` if there are none.
    """
    selection = current_project(session, environment)
    if selection is None:
        if environment:
            hint = "Go to the project's directory."
            raise UsageError(
                "--environment needs a project, and there is no funker.yaml", hint=hint
            )
        deployed = [function.name for function in session.backend().functions()]
        if Path.cwd().name in deployed:
            return [Path.cwd().name]
        known = f"There are {', '.join(deployed)}." if deployed else "No function is deployed."
        raise UsageError(
            "this directory is neither a project nor a deployed function",
            hint=f"Name a function: `funker logs NAME`. {output.truncate(known, _MAX_HINT_CHARS)}",
        )
    project, _ = selection
    session.prefer_context(project.context)
    if name is not None:
        return [function.name for function in project.select((name,))]
    is_at_root = project.path.absolute().parent.samefile(Path())
    own = () if is_at_root else project.names_of(["."]) or ()
    wanted = [function.name for function in project.select(own)]
    deployed = [function.name for function in session.backend().functions()]
    if names := [each for each in wanted if each in deployed]:
        return names
    problem = f"{own[0]} isn't deployed" if own else f"no function of {project.path} is deployed"
    raise FunctionNotFound(problem, hint="Run `funker deploy` first.")


def _merged(streams: Sequence[Iterator[LogLine]], *, follow: bool) -> Iterator[LogLine]:
    """Merge logs by time or, with `follow`, in the order in which their lines arrive."""
    if len(streams) == 1:
        return streams[0]
    if follow:
        from funker.cli.interleave import interleave

        return interleave(streams)
    import heapq

    return heapq.merge(*streams, key=_unix_time)


def _with_lost(
    lines: Iterable[LogLine], lost: Iterator[LogLine], *, follow: bool, tail: int | None
) -> Iterable[LogLine]:
    """Insert the lines that the history has supplied. They displace others of the `tail`."""
    if follow:
        return itertools.chain(lost, lines)
    if not (restored := [*lost]):
        return lines
    merged = _merged([iter(restored), iter(lines)], follow=False)
    return merged if tail is None else collections.deque(merged, maxlen=tail)


def _unix_time(line: LogLine) -> float:
    return datetime.fromisoformat(line.time).timestamp() if line.time else 0.0


def _show_call(
    session: Session, name: str, id: str, router: str | None, *, tail: int | None, json: bool
) -> None:
    """Print a call's output on stdout, and its outcome on stderr."""
    from funker.backends.errors import NoController

    record: CallRecord | None = None
    lookup_error: FunkerError | None = None
    is_operator = not call_history.address_for_key(session, router)  # the log has all keys' calls
    try:
        with call_history.open_history(session, name, router) as history:
            record = history.find(id, flag="--call")
    except (NoController, RouterUnavailable, call_history.Forgotten) as error:
        if not is_operator:
            raise
        lookup_error = error
    lines: list[LogLine] = []
    if is_operator:
        try:
            lines = _lines_from_log(session.backend(), name, id.lower(), record)
        except FunctionNotFound:  # the log was removed with the function
            if record is None:
                raise
    if lookup_error and not lines:
        raise lookup_error
    if record and not lines:
        lines = [*lost_logs.lines_of(record)]
    for line in lines if tail is None else lines[max(0, len(lines) - tail) :]:
        output.data(as_object(line) if json else f"{line.text}\n")
    for text in call_history.describe_call(record, now=time.time()) if record else ():
        output.note(text)


def _lines_from_log(
    backend: FunctionReader, name: str, id: str, record: CallRecord | None
) -> list[LogLine]:
    """Return the log lines of a call. Raises `UsageError` if the id prefix is ambiguous."""
    is_finished = record and record.at is not None and record.run_ms is not None
    since = lost_logs.log_start(record) if record and is_finished else None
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
    if request.at is None or request.run_ms is None or not request.replica:
        return []
    start = request.at - request.run_ms / 1000 - REQUEST_MARGIN_S
    end = request.at + REQUEST_MARGIN_S
    return [
        line
        for line in log
        if line.is_from(request.replica) and line.time and not line.call
        if start <= _unix_time(line) <= end
    ]


def as_object(line: LogLine) -> str:
    """Format a line as JSON. The keys are always the same."""
    fields = {
        "time": line.time or None,
        "replica": line.replica,
        "node": line.node,
        "call": line.call or None,
        "stream": line.stream,
        "text": line.text,
    }
    return as_json(fields, indent=None)


def print_line(line: LogLine, text: str) -> None:
    """Print the text to the stream that the replica wrote the line to. Raises `ReaderGone`."""
    if line.stream == "stderr":
        output.note(text, needs_reader=True)
    else:
        output.data(f"{text}\n", needs_reader=True)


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
