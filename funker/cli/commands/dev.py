"""`funker dev`: a development server, which redeploys functions when their files change."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Collection
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import options, output
from funker.cli.commands import logs, run
from funker.cli.exit_codes import UsageError
from funker.cli.foreground import group
from funker.cli.function_options import TemporaryOptions
from funker.cli.projects import reject_environment_as_variable
from funker.cli.selection import Request, Selection
from funker.cli.session import Session

if TYPE_CHECKING:
    from funker.backends.models import LogLine
    from funker.project.reader import DesiredFunction


def dev(
    ctx: typer.Context,
    sources: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="SRC",
            help="A directory or a .py file. In a project, some of its functions (default: all).",
        ),
    ] = None,
    name: run.Name = None,
    http: run.Http = None,
    *,
    flags: TemporaryOptions,
    file: options.ProjectFile = None,
    environment: options.ProjectEnvironment = None,
) -> None:
    """Run a development server that reloads on each change.

    Each function and web app gets a URL, and restarts when its source, funker.yaml or .env changes.
    While a file is broken, the last working version keeps serving. Calls and logs are shown live.
    Functions run on this machine, or with --backend swarm as services on the swarm.

    Settings under `dev` in funker.yaml override the others. That entry must replace, `drop` or
    `inherit` each variable and secret of production.
    """
    from funker.cli.foreground.dev_copies import select_copies
    from funker.cli.foreground.dev_server import DevServer
    from funker.cli.foreground.own_data import OwnData
    from funker.cli.foreground.settings import beside_production, with_loopback_allowed
    from funker.cli.foreground.usage import usage_of

    reject_environment_as_variable(flags.bare_variables, file)
    run.require_replicas(flags)
    session: Session = ctx.obj
    is_on_swarm = session.is_swarm_selected
    note_once = functools.cache(output.note)
    data = OwnData("dev", session.state_directory)

    def read(changed: Collection[Path], warn: Callable[[str], object]) -> list[DesiredFunction]:
        if any(env_file in changed for env_file in flags.env_files):
            flags.reread_env_files()
        request = Request(
            "funker dev SRC",
            arguments=sources or (),
            flags=flags.settings(),
            name=name,
            file=file,
            environment=environment,
        )
        selection = select_copies(
            request, "dev", is_on_swarm=is_on_swarm, may_ask=not changed, warn=warn, note=note_once
        )
        functions = _watchable(selection, warn)
        if not is_on_swarm:
            functions = [with_loopback_allowed(function, request.flags) for function in functions]
            return [data.on_this_machine(function, selection) for function in functions]
        return [
            beside_production(each, request.flags, warn) if name else each for each in functions
        ]

    server = DevServer(read, show_log=_print_log_line, ignored=Path(session.state_directory))
    address = run.http_address(ctx, http)
    with (
        contextlib.closing(data),
        group.temporary_functions(session, join=True, http=address) as functions,
        usage_of(functions) as usage,
    ):
        if address.is_required and not functions.target.private:
            raise UsageError(
                "--http has no effect: the running controller serves the functions",
                hint="Leave it out, or change the controller's port with `funker up --http`.",
            )
        server.serve(functions, usage)


def _watchable(selection: Selection, warn: Callable[[str], object]) -> list[DesiredFunction]:
    """Return the functions whose source is on this machine. Raises `UsageError` if none is."""
    from funker.images.source.address import is_git

    def is_local(function: DesiredFunction) -> bool:
        source = function.config.source
        return source is not None and (Path(source).exists() or not is_git(source))

    functions = [function for function in selection.functions if is_local(function)]
    others = [function for function in selection.functions if not is_local(function)]
    if not functions and others and (source := others[0].config.source):
        raise UsageError(
            f"{source} is a remote repository, which `dev` can't watch",
            hint="Clone it and give the directory, or use `funker run`.",
        )
    if not functions:
        raise UsageError("no function has a source", hint="`funker deploy` runs images.")
    if others:
        names = ", ".join(function.name for function in others)
        warn(f"left out, because they have images or git URLs instead of local sources: {names}")
    return functions


def _print_log_line(line: LogLine) -> None:
    logs.print_line(line, logs.one_line(line, timestamps=False))
