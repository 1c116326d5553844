"""`funker run`: runs a function from its source until the command exits."""

from __future__ import annotations

import contextlib
import secrets
import threading
from collections import deque
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import call_body, exit_codes, options, output
from funker.cli.commands import build
from funker.cli.commands.logs import print_line
from funker.cli.exit_codes import UsageError
from funker.cli.foreground import debugging, group
from funker.cli.foreground.function import Foreground, show_call
from funker.cli.function_options import TemporaryOptions
from funker.cli.output import Format
from funker.cli.projects import reject_environment_as_variable
from funker.cli.selection import Request
from funker.cli.session import NO_GATEWAY, HttpAddress
from funker.cli.views.results import check_status, print_result
from funker.protocol.errors import CallError

if TYPE_CHECKING:
    from funker.backends.models import LogLine
    from funker.cli.call_body import Payload

#: Number of random bytes in a generated function name.
_RANDOM_SUFFIX_BYTES = 3
#: More than the longest traceback has.
_REMEMBERED_LOG_LINES = 2000

Name = Annotated[
    str | None, typer.Option("-n", "--name", metavar="NAME", help="The function's name.")
]
Http = Annotated[
    str | None,
    typer.Option(
        "--http",
        envvar="FUNKER_HTTP",
        metavar="[HOST:]PORT",
        help="Serve HTTP on this port, or `off`. Default: 8090, or the next free port.",
    ),
]


def run(
    ctx: typer.Context,
    src: Annotated[
        str | None,
        typer.Argument(
            metavar="SRC", help="A directory, a .py file, a git URL, or a function of the project."
        ),
    ] = None,
    restart: Annotated[
        bool, typer.Option("-r", "--restart", help="Keep serving calls until Ctrl-C.")
    ] = False,
    update: options.Update = False,
    data: Annotated[
        str | None,
        typer.Option(
            "--call",
            metavar="DATA",
            help="Make one call with this body (or @FILE) and print the result.",
        ),
    ] = None,
    name: Name = None,
    http: Http = None,
    *,
    flags: TemporaryOptions,
    file: options.ProjectFile = None,
    environment: options.ProjectEnvironment = None,
) -> None:
    """Run a function from its source, without deploying it.

    Without -r, the function handles one call and the command exits: with status 0 on success, or 1
    if the function fails. The function gets its own controller on this machine. With --backend
    swarm, it runs as a service on the swarm. It gets the same settings as with `funker dev`.
    """
    from funker.cli.foreground.dev_copies import select_copies
    from funker.cli.foreground.own_data import OwnData
    from funker.cli.foreground.settings import (
        beside_production,
        on_this_machine,
        with_loopback_allowed,
        with_suffix,
        without_schedule,
    )
    from funker.cli.foreground.usage import usage_of
    from funker.deploy.deployer import with_error_location
    from funker.spec.access import Access

    if restart and data is not None:
        raise UsageError("--call and -r exclude each other", hint="--call makes only one call.")
    request_body = (
        None if data is None else call_body.from_data(data, flag="--call").require_single_message()
    )
    reject_environment_as_variable(flags.bare_variables, file)
    require_replicas(flags)
    request = Request(
        "funker run SRC",
        arguments=[] if src is None else [src],
        flags=flags.settings(),
        name=name,
        file=file,
        environment=environment,
    )
    own_data = OwnData("run", ctx.obj.state_directory)
    selection = select_copies(request, "run", is_on_swarm=ctx.obj.is_swarm_selected)
    desired = selection.only()
    if request_body is not None:  # the only call is the user's
        desired = desired._replace(config=without_schedule(desired.config))
    config = desired.config
    source = build.fetch_source(desired, update=update) if config.source else None
    address = http_address(ctx, http)
    is_for_http = address.is_required or config.port or config.public or Access.of(config).paths
    if request_body is not None or not is_for_http:
        address = NO_GATEWAY
    with (
        _log_on_stderr() as print_note,
        debugging.own_paths_in_errors(source),
        contextlib.ExitStack() as debugger,
        group.temporary_functions(ctx.obj, join=False, http=address) as functions,
        usage_of(functions) as usage,
    ):
        if functions.target.private:
            desired = with_loopback_allowed(desired, request.flags)
            (desired,) = on_this_machine([own_data.on_this_machine(desired, selection)], "", {})
        else:
            suffix = "" if name else f"-{secrets.token_hex(_RANDOM_SUFFIX_BYTES)}"
            desired = desired._replace(config=config.changed(name=with_suffix(config.name, suffix)))
            desired = beside_production(desired, request.flags, output.warn)
        if source and functions.target.private and debugging.has_breakpoint(source):
            desired = debugger.enter_context(debugging.debugged(desired, source, request.flags))
        function = functions.add(desired.name)
        if not restart and request_body is None:
            function.require_controller()
        with output.progress(), with_error_location(desired):
            function.deploy(desired, source, show=print_note if data is not None else _print_text)
        if request_body is not None:
            _call(function, request_body)
            return
        usage.show_function(function.name, source)
        code = _serve(function, restart=restart)
    raise typer.Exit(code)


def require_replicas(flags: TemporaryOptions) -> None:
    """Raise `UsageError` for `--replicas 0`."""
    if flags.values.get("replicas") == 0:
        raise UsageError(
            "--replicas 0: no replica would serve calls", hint="Leave it out to run one replica."
        )


def http_address(ctx: typer.Context, http: str | None) -> HttpAddress:
    """Return the gateway's address. FUNKER_HTTP may be meant for `funker up`, and so be in use."""
    origin = ctx.get_parameter_source("http")
    return HttpAddress(http or "", is_required=origin is not None and origin.name == "COMMANDLINE")


@contextlib.contextmanager
def _log_on_stderr() -> Iterator[Callable[[LogLine], None]]:
    """Yield a function that prints a log line on stderr, because stdout is for the result.

    An error doesn't repeat a traceback that the log has shown.
    """
    shown: deque[str] = deque(maxlen=_REMEMBERED_LOG_LINES)

    def show(line: LogLine) -> None:
        shown.append(line.text)
        output.note(line.text)

    try:
        yield show
    except CallError as error:
        if error.traceback and {*error.traceback.splitlines()} <= {"", *shown}:
            error.hint = " ".join([*exit_codes.fix_hints(error), error.hint])
            error.traceback = ""
            error.output_tail = ""
        raise


def _print_text(line: LogLine) -> None:
    print_line(line, line.text)


def _serve(function: Foreground, *, restart: bool) -> int:
    """Wait for one call and return its exit code. With `restart`, serve until interrupted."""
    from funker.backends.errors import NoController

    try:
        for record in function.calls():
            show_call(record)
            # A call without a replica failed before it reached the function, and doesn't count.
            if record.replica and not restart:
                return exit_codes.outcome_code(record.outcome)
    except NoController:
        if not restart:
            raise
        output.warn("calls aren't shown: no controller is up (funker up)")
    threading.Event().wait()
    raise AssertionError("this event is never set")


def _call(function: Foreground, request_body: Payload) -> None:
    """Make one call and print the result. Raises `CallError`."""
    from funker.client.transport.base import invoke

    with function.backend.transport(function.name) as transport:
        result = invoke(transport, function.name, request_body.body, request_body.content_type)
    print_result(result.body or b"", result.content_type, Format.TABLE)
    check_status(result, function.name)
