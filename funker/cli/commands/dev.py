"""`funker dev`: runs functions and redeploys each one when its source changes (hot reload)."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NamedTuple

import typer

from funker.cli import exit_codes, foreground, options, output
from funker.cli.commands import logs
from funker.cli.exit_codes import UsageError
from funker.cli.foreground import Foreground
from funker.cli.function_options import FunctionOptions
from funker.cli.projects import project_of, reject_environment_as_variable
from funker.cli.session import Session
from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from funker.backends.models import LogLine
    from funker.images.source.reader import Source
    from funker.project.reader import Wanted

#: Milliseconds without a change until a burst of changes counts as over, and the longest burst.
#: Editors write a file in several steps, and `git switch` changes many files.
_QUIET_MS, _BURST_MS = 100, 1_600
#: Milliseconds until the first look, which finds changes from before the watch.
_FIRST_LOOK_MS = 500


class _Edited(NamedTuple):
    """A watched function, with its source path and a callable that rereads the source."""

    function: Foreground
    path: Path
    read: Callable[[], Source]


def dev(
    ctx: typer.Context,
    src: Annotated[
        str | None,
        typer.Argument(
            metavar="SRC", help="A directory or a .py file. Default: the project in funker.yaml."
        ),
    ] = None,
    name: foreground.Name = None,
    *,
    flags: FunctionOptions,
    file: options.ProjectFile = None,
    environment: options.ProjectEnvironment = None,
) -> None:
    """Run functions in development mode, with hot reload.

    Each function restarts when its source changes, and calls and logs are shown live. While a
    source is broken, the last working version keeps serving. Functions run on this machine, or with
    --backend swarm as services on the swarm.
    """
    from funker.deploy.deployer import located
    from funker.deploy.pipeline import open_source

    reject_environment_as_variable(flags.bare_variables, file)
    wanted = _wanted(src, name, flags, file, environment)
    configs = [one.config for one in wanted]
    reading = [(_local(str(config.source)), partial(open_source, config)) for config in configs]
    first = [read() for _, read in reading]
    session: Session = ctx.obj
    with foreground.opened(session, configs, first, join=True) as functions:
        for function, one, source in zip(functions, wanted, first, strict=True):
            function.give(one, source)
        edited = [
            _Edited(function, *about) for function, about in zip(functions, reading, strict=True)
        ]
        for function in functions:
            _show_calls(function)
        for function, source in _versions(edited, first):
            was_up = function.serves
            with located(wanted[functions.index(function)]):
                if not _deploy(function, source):
                    continue
            if was_up:
                output.note(f"{function.name} is up again")
            else:
                function.introduce(source)


def _wanted(
    src: str | None,
    name: str | None,
    flags: FunctionOptions,
    file: Path | None,
    environment: str | None,
) -> list[Wanted]:
    """Return the function, or the project's functions that have a source. Default: one replica.

    Raises `UsageError`, `SpecError`, `FileError`.
    """
    from funker.project.reader import Wanted

    if src is not None:
        return [Wanted(name or "", foreground.config(src, name, flags), {})]
    found = project_of(file, environment, (), flags.settings())
    if found is None:
        from funker.project.reader import own_file

        if own_file("."):
            return [Wanted(name or "", foreground.config(".", name, flags), {})]
        hint = "Usage: funker dev SRC. For a project of several functions, run `funker init`."
        raise UsageError("the source is missing", hint=hint)
    functions = found[0].functions
    if made := [one.name for one in functions if one.config.source is None]:
        output.warn(f"left out, because they have images instead of sources: {', '.join(made)}")
    if not (flags.scales or flags.given.get("replicas")):
        functions = tuple(
            one._replace(config=one.config.changed(scale=None, replicas=1)) for one in functions
        )
    return [one for one in functions if one.config.source is not None]


def _local(src: str) -> Path:
    """Return the path to watch. Raises `UsageError` for a git URL."""
    from funker.images.source.address import is_git

    if not Path(src).exists() and is_git(src):
        raise UsageError(
            f"{src} is a remote repository, which `dev` can't watch",
            hint="Clone it and give the directory, or use `funker run`.",
        )
    return Path(src)


def _versions(
    edited: Sequence[_Edited], first: Sequence[Source]
) -> Iterator[tuple[Foreground, Source]]:
    """Yield each function with its initial source, and again whenever the source changes."""
    from watchfiles import watch

    last: list[object] = list(first)
    for one, source in zip(edited, first, strict=True):
        yield one.function, source
    changes = watch(
        # Editors replace files instead of modifying them, so watch the parent directory.
        *{one.path if one.path.is_dir() else one.path.resolve().parent for one in edited},
        watch_filter=None,  # comparing the sources filters out irrelevant changes
        debounce=_BURST_MS,
        step=_QUIET_MS,
        rust_timeout=_FIRST_LOOK_MS,
        yield_on_timeout=True,
        recursive=any(one.path.is_dir() for one in edited),
    )
    looked = False
    for change in changes:
        if looked and not change:
            continue
        looked = True
        for index, one in enumerate(edited):
            try:
                source = one.read()
            except FunkerError as error:
                if error.message != last[index]:
                    output.fail(error)
                last[index] = error.message
                continue
            if source != last[index]:
                last[index] = source
                yield one.function, source


def _deploy(function: Foreground, source: Source) -> bool:
    """Deploy the source and return whether that succeeded. Raises errors that no edit can fix."""
    from funker.backends.errors import NoController, Unsupported

    try:
        function.deploy(source, show=_show)
    except (NoController, Unsupported):
        raise
    except FunkerError as error:
        mendable = error.exit_code in (exit_codes.USAGE, exit_codes.FUNCTION_FAILED)
        if not (mendable or function.serves):
            raise
        output.fail(error)
        serving = (
            "the last working version keeps serving"
            if function.serves
            else "no version is serving yet"
        )
        output.note(f"{function.name}: {serving}; waiting for a change")
        return False
    return True


def _show_calls(function: Foreground) -> None:
    """Print finished calls from a background thread, since deploys block the main thread."""

    def show() -> None:
        try:
            for record in function.calls():
                foreground.show_call(record)
        except FunkerError as error:
            if not function.ending:
                output.warn(f"calls aren't shown: {error.message}")

    threading.Thread(target=show, name="calls", daemon=True).start()


def _show(line: LogLine) -> None:
    logs.print_line(line, logs.one_line(line, timestamps=False))
