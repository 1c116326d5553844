"""`funker exec`: run a one-off command with a function's image and settings."""

from __future__ import annotations

import os
from typing import Annotated

import typer

from funker.cli import options, output
from funker.cli.exit_codes import UsageError
from funker.cli.session import backend_of


def execute(
    ctx: typer.Context,
    name: options.Function,
    command: Annotated[
        list[str], typer.Argument(metavar="-- COMMAND", help="The program and its arguments.")
    ],
    env: Annotated[
        list[str] | None,
        typer.Option(
            "--env",
            "-e",
            metavar="NAME=VALUE",
            help="Set a further variable. NAME alone takes the value from this shell.",
        ),
    ] = None,
    tty: Annotated[
        bool | None,
        typer.Option(
            "--tty/--no-tty",
            "-t/-T",
            help="Give the command a terminal. Default: if stdin and stdout are terminals.",
        ),
    ] = None,
    interactive: Annotated[  # noqa: ARG001  # for Docker's `-it`
        bool, typer.Option("--interactive", "-i", hidden=True)
    ] = False,
) -> None:
    """Run a one-off command with a function's image and settings.

    It has the function's variables, secrets and volumes, even while that sleeps. It gets stdin,
    and its exit code is that of `funker exec`. Files that it writes outside of volumes are lost.
    """
    from funker.backends.models import OneOffCommand
    from funker.progress_log import progress_handler
    from funker.spec.replica_env import parse_env

    is_on_terminal = os.isatty(0) and os.isatty(1)
    if tty and not is_on_terminal:
        raise UsageError("--tty: stdin or stdout isn't a terminal", hint="Leave it out.")
    has_terminal = is_on_terminal and tty is not False
    variables = {"TERM": os.environ.get("TERM", "xterm")} if has_terminal else {}
    variables |= parse_env(env or ())
    one_off = OneOffCommand(arguments=command, variables=variables, has_terminal=has_terminal)
    backend = backend_of(ctx)
    with progress_handler(output.note):
        backend.operations.wait_while_stopped("exec", backend.find(name).name)
    with progress_handler(lambda _: None, warn=output.warn):
        status = backend.execute(name, one_off)
    raise typer.Exit(status)
