"""Keeps a command that doesn't read FUNKER_ENVIRONMENT from acting on production by mistake.

In a shell with that variable, `funker deploy shop` means the environment's function. So `funker rm
shop` mustn't silently mean production's.
"""

from __future__ import annotations

from typing import Any

import typer

from funker.cli.exit_codes import UsageError
from funker.cli.session import Session
lazy from funker.cli.projects import current_project

VARIABLE = "FUNKER_ENVIRONMENT"
#: The key of the command's function names in the context's `meta`.
_NAMES = "funker.function_names"


def note_functions(ctx: typer.Context, value: Any) -> Any:
    """The callback of each parameter that names functions, as `NAME` or `NAME=VALUE`."""
    words = [value] if isinstance(value, str) else value or ()
    ctx.meta.setdefault(_NAMES, set()).update(word.partition("=")[0] for word in words if word)
    return value


def require_unambiguous(ctx: typer.Context, command: str) -> None:
    """Raise `UsageError` if the command would act on something else than the environment has."""
    session: Session = ctx.obj
    environment = session.environ.get(VARIABLE)
    # A command that reads the variable has it among its parameters by now.
    if not environment or ctx.params.get("environment"):
        return
    names = ctx.meta.get(_NAMES, ())
    is_event = command == "publish"
    if not (names or is_event) or not (found := current_project(session)):
        return
    project, _ = found
    named = [function for function in project.functions if function.key in names]
    renamed = [function.name for function in named if function.name != function.key]
    if renamed:
        remedy = f"Write {', '.join(renamed)}"
    elif is_event and project.suffix:
        remedy = f"Add `--environment {environment}`"
    elif (named or is_event) and project.context and not session.has_selection:
        remedy = f"Add `--context {project.context}`"
    else:
        return
    raise UsageError(
        f"{VARIABLE} is {environment}, but this command would act outside of that environment",
        hint=f"{remedy}, or unset the variable.",
    )
