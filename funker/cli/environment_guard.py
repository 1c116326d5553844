"""Keeps a command that doesn't read FUNKER_ENVIRONMENT from acting on production by mistake.

In a shell with that variable, `funker deploy shop` means the environment's function. So `funker rm
shop` mustn't silently mean production's.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from funker.cli.exit_codes import UsageError
from funker.cli.session import Session
lazy from funker.cli.projects import project_of

VARIABLE = "FUNKER_ENVIRONMENT"
#: The parameters of commands that may hold names of functions. `words` are those of `scale`.
_NAMING_PARAMETERS = ("name", "names", "function", "app", "words")


def require_unambiguous(session: Session, command: str, parameters: Mapping[str, Any]) -> None:
    """Raise `UsageError` if the command would act on something else than the environment has."""
    environment = session.environ.get(VARIABLE)
    # A command that reads the variable has it among its parameters by now.
    if not environment or parameters.get("environment"):
        return
    names = {*_names(parameters)}
    is_event = command == "publish"
    file = session.environ.get("FUNKER_FILE")
    if not (names or is_event) or not (
        found := project_of(Path(file) if file else None, environment)
    ):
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


def _names(parameters: Mapping[str, Any]) -> Iterator[str]:
    for parameter in _NAMING_PARAMETERS:
        value = parameters.get(parameter) or ()
        for word in (value,) if isinstance(value, str) else value:
            yield word.partition("=")[0]
