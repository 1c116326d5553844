"""Finds the project for a command, and a project's deployed functions."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from funker.cli.exit_codes import UsageError
from funker.protocol.errors import FunctionNotFound

if TYPE_CHECKING:
    from funker.cli.session import Session
    from funker.project.reader import Keep, Project
    from funker.spec import FunctionSpec


def project_of(
    file: Path | None,
    environment: str | None,
    arguments: Sequence[str] = (),
    flags: Mapping[str, Any] | None = None,
    *,
    keep: Keep | None = None,
) -> tuple[Project, tuple[str, ...]] | None:
    """Return the project and the function names that `arguments` select. No names means all.

    Without `file`, the project is searched from the current directory. Return None if there is no
    project, or if the arguments name a source instead. `flags` and `keep` apply to the selected
    functions. Raises `FileError`.
    """
    from funker.project import reader

    path = file or reader.find(Path())
    if path is None:
        return None
    read = partial(reader.read_project, path, os.environ, environment=environment or "")
    project = read() if arguments else read(flags=flags, keep=keep)
    names = project.names_of(arguments)
    if file is None and arguments and names is None:
        if not is_source(arguments[0]):
            project.select(tuple(arguments))  # raises for the unknown name
        return None
    if names and (flags or keep):
        project = read(flags=flags, keep=keep, selected=names)
    return project, tuple(arguments) if names is None else names


def current_project(
    session: Session, environment: str | None = None
) -> tuple[Project, tuple[str, ...]] | None:
    """Return `project_of` for a command without `--file`, which reads only the variables."""
    file = session.environ.get("FUNKER_FILE")
    return project_of(
        Path(file) if file else None, environment or session.environ.get("FUNKER_ENVIRONMENT")
    )


def reject_environment_as_variable(bare_variables: Sequence[str], file: Path | None) -> None:
    """Raise `UsageError` for `--env staging` where `--environment staging` is meant.

    The command would otherwise act on production.
    """
    from funker.project import reader

    path = (file or reader.find(Path())) if bare_variables else None
    if path is None:
        return
    for variable in bare_variables:
        if environment := reader.environment_like(variable, path, fuzzy=variable not in os.environ):
            raise UsageError(
                f"--env sets a variable, but {environment} is an environment of {path}",
                hint=f"Use `--environment {environment}`, or for a variable "
                f"`--env {variable}=VALUE`.",
            )


def full_environment_name(environment: str, file: Path | None) -> str:
    """Return an environment's full name, such as `shop/preview/42`, or "" for a plain one."""
    from funker.project import reader

    return reader.full_environment_name(environment, file or reader.find(Path()))


def deployed_in(
    environment: str, file: Path | None, session: Session, names: Sequence[str]
) -> dict[str, FunctionSpec]:
    """Return an environment's deployed functions: those in `names`, or all if it is empty.

    Raises `UsageError` unless `environment` identifies exactly one environment.
    """
    from funker.deploy.deployed_environment import functions_of
    from funker.spec.environments import read

    if qualified_name := full_environment_name(environment, file):
        deployed = functions_of(qualified_name, session.backend().deployed())
        suffix, *other_suffixes = sorted(
            {label.suffix for spec in deployed.values() if (label := read(spec.labels))} or {""}
        )
        if other_suffixes:
            hint = "Go to the project's directory, and set the variable in the suffix."
            raise UsageError(
                f"{qualified_name} exists with {suffix} and {other_suffixes[0]}", hint=hint
            )
    else:
        deployed, suffix = _deployed_from_file(environment, file, session)
    selected = {}
    for name in names or sorted(deployed):
        full_name = name if name in deployed else name + suffix
        if full_name not in deployed:
            hint = f"It has {', '.join(deployed) or 'none'}."
            raise FunctionNotFound(f"{environment} has no function {name}", hint=hint)
        selected[full_name] = deployed[full_name]
    return selected


def _deployed_from_file(
    environment: str, file: Path | None, session: Session
) -> tuple[dict[str, FunctionSpec], str]:
    """Return the deployed functions of an environment in the project's file, and their suffix."""
    selection = project_of(file, environment)
    if selection is None:
        hint = "Go to the project's directory, or add `--file`."
        raise UsageError("--environment needs a project, and there is no funker.yaml", hint=hint)
    project, _ = selection
    if not (project.suffix or project.context):
        problem = (
            f"{environment} has neither a suffix nor a context: its functions are production's"
        )
        raise UsageError(problem, hint="Name the functions to remove: `funker rm NAME...`.")
    session.prefer_context(project.context)
    deployed = session.backend().deployed().items()
    return {name: spec for name, spec in deployed if project.scope.owns(spec)}, project.suffix


def is_source(text: str) -> bool:
    """Whether an argument refers to a source rather than an image.

    Sources are `add/`, `./add`, any existing path, and git URLs.
    """
    from funker.images.source.address import is_git

    is_path = text.startswith((".", "/", "~")) or text.endswith(("/", ".py"))
    return is_path or Path(text).exists() or is_git(text)
