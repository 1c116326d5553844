"""Finds where a Procfile disagrees with the project's file, which alone is deployed."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from funker.project.detection.app import App, as_command
from funker.project.detection.python import MIGRATE
from funker.project.discovery import app_of
from funker.project.reader import DesiredFunction, Project
from funker.protocol.errors import FunkerError
from funker.spec.parse.values import SpecError


def procfile_warnings(project: Project, selected: Sequence[DesiredFunction]) -> Iterator[str]:
    """Yield a warning for each source of the `selected` functions whose Procfile differs."""
    for procfile, functions in _procfiles(project, selected):
        try:
            app = app_of(procfile.parent, {})
        except FunkerError as error:
            yield f"{error.message}. Only {project.path} applies"
            continue
        if app and app.processes and (differences := "; ".join(_differences(app, functions))):
            yield (
                f"{procfile} differs from {project.path}, and only {project.path} applies: "
                f"{differences}. Make them agree, or delete the Procfile"
            )


def require_release_command(project: Project, selected: Sequence[DesiredFunction]) -> None:
    """Raise `SpecError` if a Procfile has a `release` line, and no entry has that setting."""
    for procfile, functions in _procfiles(project, selected):
        if any("release_command" in function.settings for function in functions):
            continue
        try:
            app = app_of(procfile.parent, {})
        except FunkerError:  # `procfile_warnings` reports it
            continue
        if app and "release" in app.processes:
            raise SpecError(
                "release_command",
                f"the `release` line of {procfile} wouldn't run: only {project.path} applies",
                hint=f"Copy its command to `release_command` of {functions[0].key}. To deploy "
                'without it, write `release_command: ""`.',
            )


def _procfiles(
    project: Project, selected: Sequence[DesiredFunction]
) -> Iterator[tuple[Path, list[DesiredFunction]]]:
    """Yield each Procfile of the `selected` functions, with all functions of its source."""
    for source in dict.fromkeys(function.config.source for function in selected):
        if source and (procfile := Path(source, "Procfile")).is_file():
            yield procfile, [each for each in project.functions if each.config.source == source]


def _differences(app: App, functions: Sequence[DesiredFunction]) -> Iterator[str]:
    commands = {function.config.command for function in functions}
    for process, settings in {"web": app.settings, **app.workers}.items():
        if process in app.processes and settings["command"] not in commands:
            yield f"no function has the `command` of `{process}`"
    release_commands = {function.config.release_command for function in functions} - {"", None}
    if "release" not in app.processes:
        if release_commands - {MIGRATE}:  # Funker suggests it
            yield "the Procfile has no `release`"
    elif release_commands and app.processes["release"] not in release_commands:
        yield "no function has the `release_command` of `release`"
    worker_commands = {*map(as_command, app.processes.values())}
    for function in functions:
        if function.config.worker and function.config.command not in worker_commands:
            yield (
                f"no line has the command of {function.key} (to remove that worker, delete its "
                "entry, and deploy with `--prune`)"
            )
