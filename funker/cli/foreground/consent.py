"""Keeps `dev` and `run` from starting unattended code on the data of a deployed function.

- Unattended code is a release command, a schedule, a worker, or a migration in another command.
- A value is the command's own only if a `dev` section gives it, and a deploy with the same options
  wouldn't get it. What is deployed doesn't matter, because it may be on another machine.
- Unattended code gets any other value that may lead to outside data only with the user's consent.
  An answer lasts until the command ends, and covers only the values for which it was given.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Callable, Iterable

from funker.cli import output
from funker.cli.exit_codes import UsageError
from funker.cli.foreground import function_values
from funker.cli.foreground.data_access import Value, may_lead_outside, opaque
from funker.cli.foreground.settings import without_schedule
from funker.cli.selection import Selection
from funker.images.source.reader import Source
from funker.project import origins
from funker.project.reader import DesiredFunction
from funker.spec import FunctionConfig, Mount


class Consent:
    """The own values of one command, and the user's answers about the others."""

    def __init__(self, *, yes: bool, is_on_swarm: bool, is_own: Callable[[Mount], bool]) -> None:
        self._yes = yes
        self._is_on_swarm = is_on_swarm
        self._is_own = is_own
        self._own_texts: set[str] = set()
        self._answers: dict[tuple[str, str, frozenset[Value]], bool] = {}

    def with_own_values(self, selection: Selection, warn: Callable[[str], object]) -> Selection:
        """Apply the functions' `dev` sections. Raises `FileError` or `SpecError`."""
        functions = tuple(function.for_dev(warn) for function in selection.functions)
        for function in functions:
            output.hide_also(origins.values_to_hide(function.settings, function.name, os.environ))
        deployable = (selection.project or selection).functions
        self._own_texts = _texts_of(functions) - _texts_of(deployable)
        return selection._replace(functions=functions)

    def permitted(self, function: DesiredFunction, source: Source | None) -> FunctionConfig | None:
        """Return the config without the code that may not run, or None if that is essential."""
        config = function.config
        code = _unattended_code(config)
        if self._yes or not code or not (shared := self._shared_values(function, source)):
            return config
        can_start_without = not function_values.startup_commands(config)
        question = (function.key, code, shared)
        if question not in self._answers:
            self._answers[question] = _ask(*question, can_start_without=can_start_without)
        if self._answers[question]:
            return config
        if not can_start_without:
            return None
        return without_schedule(config).changed(release_command="")

    def _shared_values(self, function: DesiredFunction, source: Source | None) -> frozenset[Value]:
        config = function.config
        values = [*function_values.in_settings(function)]
        values += function_values.in_source(source) if source else ()
        if self._is_on_swarm:
            others = config.changed(mounts=[m for m in config.mounts if not self._is_own(m)])
            values += function_values.in_container(others)
            if source is None or source.has_custom_dockerfile:
                values.append(opaque("the variables of its image"))
        own_volumes = [mount.target for mount in config.mounts if self._is_own(mount)]
        return frozenset(
            value
            for value in values
            if value.text not in self._own_texts and may_lead_outside(value, own_volumes)
        )


def _texts_of(functions: Iterable[DesiredFunction]) -> set[str]:
    values: list[Value] = []
    for function in functions:
        values += function_values.in_settings(function)
        values += function_values.in_container(function.config)
    return {value.text for value in values}


def _unattended_code(config: FunctionConfig) -> str:
    """Name the function's unattended code. Empty if it has none."""
    settings = {
        "the release command": config.release_command,
        "the schedule": config.triggers.schedule,
    }
    optional = [name for name, value in settings.items() if value]
    return " and ".join([*optional, *function_values.startup_commands(config).values()])


def _ask(function: str, code: str, shared: Iterable[Value], *, can_start_without: bool) -> bool:
    """Return the user's answer, or False without a terminal. Explains what is skipped."""
    named = ", ".join(sorted({value.origin for value in shared}))
    reason = f"{function} may reach a deployed app's data through {named}"
    if not _is_background_job():
        with contextlib.suppress(UsageError):
            output.confirm(f"{reason}.\nRun {code} with these values, also on reloads", yes=False)
            return True
    consequence = "" if can_start_without else ". It isn't started"
    output.warn(f"skipping {code}, because {reason}{consequence}")
    output.note(
        "Give the function its own values in funker.yaml, like `dev: {env: {DATABASE_URL: ...}}`, "
        "and list files with secrets in .dockerignore. Or add --yes to use these values."
    )
    return False


def _is_background_job() -> bool:
    """Whether reading from the terminal would suspend the command, as after `funker dev &`."""
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) != os.getpgrp()
    except (OSError, ValueError):
        return False
