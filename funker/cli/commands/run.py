"""`funker run`: runs a function from its source until the command exits."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import call_body, exit_codes, foreground, options, output
from funker.cli.commands import build
from funker.cli.commands.logs import print_line
from funker.cli.exit_codes import UsageError
from funker.cli.foreground import Foreground
from funker.cli.function_options import FunctionOptions
from funker.cli.output import Format
from funker.cli.views.results import print_result

if TYPE_CHECKING:
    from funker.cli.call_body import Payload


def run(
    ctx: typer.Context,
    src: Annotated[
        str, typer.Argument(metavar="SRC", help="A directory, a .py file or a git URL.")
    ],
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
    name: foreground.Name = None,
    *,
    flags: FunctionOptions,
) -> None:
    """Run a function from its source, without deploying it.

    Without -r, the function handles one call and the command exits: with status 0 on success, or 1
    if the function fails. The function gets its own controller on this machine. With --backend
    swarm, it runs as a service on the swarm.
    """
    if restart and data is not None:
        raise UsageError("--call and -r exclude each other", hint="--call makes only one call.")
    request_body = (
        None if data is None else call_body.from_data(data, flag="--call").require_single_message()
    )
    config = foreground.config(src, name, flags)
    source = build.fetch_source(config, update=update)
    with foreground.temporary_functions(ctx.obj, [config], [source], join=False) as (function,):
        if not restart and request_body is None:
            function.require_controller()
        if request_body is not None:  # stdout is reserved for the result
            function.deploy(source, show=lambda line: output.note(line.text))
            _call(function, request_body)
            return
        function.deploy(source, show=lambda line: print_line(line, line.text))
        function.print_usage(source)
        code = _serve(function, restart=restart)
    raise typer.Exit(code)


def _serve(function: Foreground, *, restart: bool) -> int:
    """Wait for one call and return its exit code. With `restart`, serve until interrupted."""
    from funker.backends.errors import NoController

    try:
        for record in function.calls():
            foreground.show_call(record)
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
