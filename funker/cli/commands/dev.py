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
    from funker.project.reader import DesiredFunction

#: Debounce interval: milliseconds without a change after which a batch of changes is complete.
#: Editors write a file in several steps, and `git switch` changes many files.
_DEBOUNCE_MS = 100
#: Maximum milliseconds for which changes are collected into one batch.
_MAX_BATCH_MS = 1_600
#: Milliseconds until the initial check, which detects changes made before the watcher started.
_INITIAL_CHECK_MS = 500


class _WatchedFunction(NamedTuple):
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
    from funker.deploy.deployer import with_error_location
    from funker.deploy.pipeline import open_source

    reject_environment_as_variable(flags.bare_variables, file)
    desired_functions = _functions_to_run(src, name, flags, file, environment)
    configs = [desired.config for desired in desired_functions]
    readers = [
        (_local_path(str(config.source)), partial(open_source, config)) for config in configs
    ]
    initial_sources = [read() for _, read in readers]
    session: Session = ctx.obj
    with foreground.temporary_functions(session, configs, initial_sources, join=True) as functions:
        for function, desired, source in zip(
            functions, desired_functions, initial_sources, strict=True
        ):
            function.attach_contents(desired, source)
        watched = [
            _WatchedFunction(function, *path_and_reader)
            for function, path_and_reader in zip(functions, readers, strict=True)
        ]
        for function in functions:
            _show_calls(function)
        shown_warnings: set[tuple[str, str]] = set()
        for function, source in _watch_sources(watched, initial_sources):
            for warning in source.warnings:
                if (function.name, warning) not in shown_warnings:  # not again after each edit
                    shown_warnings.add((function.name, warning))
                    output.warn(f"{function.name}: {warning}")
            was_up = function.is_serving
            with with_error_location(desired_functions[functions.index(function)]):
                if not _deploy(function, source):
                    continue
            if was_up:
                output.note(f"{function.name} is up again")
            else:
                function.print_usage(source)


def _functions_to_run(
    src: str | None,
    name: str | None,
    flags: FunctionOptions,
    file: Path | None,
    environment: str | None,
) -> list[DesiredFunction]:
    """Return the function, or the project's functions that have a source. Default: one replica.

    Raises `UsageError`, `SpecError`, `FileError`.
    """
    from funker.project.reader import DesiredFunction

    if src is not None:
        return [DesiredFunction(name or "", foreground.config(src, name, flags), {})]
    selection = project_of(file, environment, (), flags.settings())
    if selection is None:
        from funker.project.reader import function_settings_file

        if function_settings_file("."):
            return [DesiredFunction(name or "", foreground.config(".", name, flags), {})]
        hint = "Usage: funker dev SRC. For a project of several functions, run `funker init`."
        raise UsageError("the source is missing", hint=hint)
    functions = selection[0].functions
    if image_only := [function.name for function in functions if function.config.source is None]:
        output.warn(
            f"left out, because they have images instead of sources: {', '.join(image_only)}"
        )
    if not (flags.has_autoscaling or flags.values.get("replicas")):
        functions = tuple(
            function._replace(config=function.config.changed(scale=None, replicas=1))
            for function in functions
        )
    return [function for function in functions if function.config.source is not None]


def _local_path(src: str) -> Path:
    """Return the path to watch. Raises `UsageError` for a git URL."""
    from funker.images.source.address import is_git

    if not Path(src).exists() and is_git(src):
        raise UsageError(
            f"{src} is a remote repository, which `dev` can't watch",
            hint="Clone it and give the directory, or use `funker run`.",
        )
    return Path(src)


def _watch_sources(
    watched: Sequence[_WatchedFunction], initial_sources: Sequence[Source]
) -> Iterator[tuple[Foreground, Source]]:
    """Yield each function with its initial source, and again whenever the source changes."""
    from watchfiles import watch

    last_seen: list[object] = list(initial_sources)
    for entry, source in zip(watched, initial_sources, strict=True):
        yield entry.function, source
    changes = watch(
        # Editors replace files instead of modifying them, so watch the parent directory.
        *{entry.path if entry.path.is_dir() else entry.path.resolve().parent for entry in watched},
        watch_filter=None,  # comparing the sources filters out irrelevant changes
        debounce=_MAX_BATCH_MS,
        step=_DEBOUNCE_MS,
        rust_timeout=_INITIAL_CHECK_MS,
        yield_on_timeout=True,
        recursive=any(entry.path.is_dir() for entry in watched),
    )
    has_checked = False
    for change in changes:
        if has_checked and not change:
            continue
        has_checked = True
        for index, entry in enumerate(watched):
            try:
                source = entry.read()
            except FunkerError as error:
                if error.message != last_seen[index]:
                    output.fail(error)
                last_seen[index] = error.message
                continue
            if source != last_seen[index]:
                last_seen[index] = source
                yield entry.function, source


def _deploy(function: Foreground, source: Source) -> bool:
    """Deploy the source and return whether that succeeded. Raises errors that no edit can fix."""
    from funker.backends.errors import NoController, Unsupported

    try:
        function.deploy(source, show=_print_log_line)
    except (NoController, Unsupported):
        raise
    except FunkerError as error:
        is_fixable = error.exit_code in (exit_codes.USAGE, exit_codes.FUNCTION_FAILED)
        if not (is_fixable or function.is_serving):
            raise
        output.fail(error)
        serving = (
            "the last working version keeps serving"
            if function.is_serving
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
            if not function.is_stopping:
                output.warn(f"calls aren't shown: {error.message}")

    threading.Thread(target=show, name="calls", daemon=True).start()


def _print_log_line(line: LogLine) -> None:
    logs.print_line(line, logs.one_line(line, timestamps=False))
