"""`funker rebuild`: upgrades the runtime of deployed functions, without their sources."""

from __future__ import annotations

from typing import Annotated

import typer

from funker.cli import exit_codes, migrated, options, output
from funker.cli.exit_codes import UsageError
from funker.cli.session import Session, renew_runtime
from funker.cli.views import function_status
from funker.protocol.errors import FunkerError


def rebuild(
    ctx: typer.Context,
    names: options.MaybeFunctions = None,
    everything: Annotated[bool, typer.Option("--all", help="Rebuild all functions.")] = False,
    outdated: Annotated[
        bool,
        typer.Option("--outdated", help="Rebuild the functions whose image has an older runtime."),
    ] = False,
    registry: Annotated[
        str | None,
        options.setting_option(
            "registry", "Push the new images to this registry. Default: the old images' registry."
        ),
    ] = None,
    force: Annotated[
        bool, typer.Option("--force", help="Rebuild even if that may delete a database.")
    ] = False,
) -> None:
    """Update the runtime in deployed functions.

    Nothing else changes in their images, and no source is needed.
    """
    if [bool(names), everything, outdated].count(True) != 1:
        raise UsageError(
            "it isn't clear which functions to rebuild", hint="Give names, or --all, or --outdated."
        )
    session: Session = ctx.obj
    migrated.prepare_swarm(session, session.backend())
    code = exit_codes.OK
    for name in names or _functions_to_rebuild(session, only_outdated=outdated):
        try:
            with output.progress():
                deployment = renew_runtime(session, name, registry=registry, force=force)
        except FunkerError as error:  # continue with the other functions
            output.fail(error)
            code = code or error.exit_code
            continue
        if deployment is None:
            output.note(f"{name} has the current runtime")
            continue
        for warning in deployment.warnings:
            output.warn(warning)
        output.data(f"{deployment.name}\n")
        output.note(f"{deployment.name} {deployment.outcome}: {deployment.image}")
    raise typer.Exit(code)


def _functions_to_rebuild(session: Session, *, only_outdated: bool) -> list[str]:
    backend = session.backend()
    functions = backend.functions()
    if not only_outdated:
        return [function.name for function in functions]
    states = function_status.query_status(backend, functions).functions
    without_replicas = {
        state.function.name for state in states if not (state.status and state.status.replicas)
    }
    # With neither a replica nor a local image, the version is unknown until the rebuild pulls it.
    unknown = without_replicas - backend.runtime_versions(without_replicas).keys()
    names = sorted(unknown | {state.function.name for state in states if state.has("outdated")})
    if not names:
        output.note("no function is outdated")
    return names
