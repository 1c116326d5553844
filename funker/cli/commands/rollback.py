"""`funker versions`, `funker diff` and `funker rollback`: a function's version history."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Any

import typer

from funker.cli import options, output
from funker.cli.author import deploy_metadata
from funker.cli.canary_watch import warn_if_reopened, warn_of_stranded_jobs
from funker.cli.commands.functions import warn_of_databases
from funker.cli.deploy_all import describe_deployment, format_value, shown
from funker.cli.output import Format, age, columns_of, render
from funker.cli.session import backend_of

if TYPE_CHECKING:
    from funker.spec.versions import Version

_COLUMNS = columns_of("version", "age", "by", "commit", "image", "note")
#: Maximum line length of the table, in characters.
_MAX_TABLE_WIDTH = 120


def versions(
    ctx: typer.Context,
    name: options.Function,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """List a function's versions, newest first.

    Each deploy that changes a function creates a version, and the last ten are kept, beside the
    last five aborted canaries. Scaling doesn't create one.
    """
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    history = backend_of(ctx).versions(name)
    from funker.spec.versions import rolled_back_numbers

    rolled_back = rolled_back_numbers(history)
    now = time.time()
    if output_format is Format.TABLE:
        rows = [
            _row(version, now=now, is_rolled_back=version.number in rolled_back)
            for version in history
        ]
        output.data(render(rows, output_format, columns=_COLUMNS, width=_MAX_TABLE_WIDTH))
        return
    items = [
        {**version.to_json(), "given_up": version.number in rolled_back} for version in history
    ]
    output.data(render(items, output_format, columns={}, key="number"))


def diff(
    ctx: typer.Context,
    name: options.Function,
    before: Annotated[
        int | None,
        typer.Argument(metavar="V1", help="A version. Default: the second newest."),
    ] = None,
    after: Annotated[
        int | None, typer.Argument(metavar="V2", help="Another version. Default: the newest.")
    ] = None,
    show_secrets: options.ShowSecrets = False,
) -> None:
    """Show the differences between two versions of a function."""
    history = backend_of(ctx).versions(name)
    from funker.deploy.deployer import diff_specs
    from funker.spec.versions import rollback_target

    new = rollback_target(name, history, after or (history[0].number if history else None))
    older = [version.number for version in history if version.number < new.number]
    old = rollback_target(name, history, before or (older[0] if older else None))
    assert old.spec is not None
    assert new.spec is not None
    differences = shown(diff_specs(old.spec, new.spec), show_secrets=show_secrets)
    for path, old_value, new_value in differences:
        output.data(f"{path}: {format_value(old_value)} → {format_value(new_value)}\n")


def rollback(
    ctx: typer.Context,
    name: options.Function,
    version: Annotated[
        int | None,
        typer.Argument(
            metavar="VERSION", help="Default: the newest earlier version that wasn't rolled back."
        ),
    ] = None,
    message: options.Message = None,
    show_secrets: options.ShowSecrets = False,
) -> None:
    """Roll a function back to an earlier version, immediately.

    The current version gets no new calls; they wait for a replica of the earlier one. If the
    function has a canary, only the canary is removed. All settings return, so a warning names what
    becomes public. Redeploying the project doesn't restore a version that was rolled back.
    """
    backend = backend_of(ctx)
    from funker.deploy import rollback
    from funker.names.canaries import canary_of
    from funker.spec.access import effects_of
    from funker.spec.versions import rollback_target

    about = deploy_metadata(message)
    function = backend.find(name)
    history = backend.versions(name)
    if not show_secrets:
        _hide_values_of(history)
    if version is None:
        functions = backend.functions()  # while the canary still exists
        specs = backend.deployed()
        with output.progress():
            aborted = rollback.abort_canary(backend, function.name, about)
        if aborted:
            warn_if_reopened([canary_of(function.name)], functions)
            output.data(f"{name}\n")
            output.note(f"{canary_of(function.name)} gets no more calls; {name} stays as it is")
            with output.progress():
                warn_of_stranded_jobs(backend, function.name, specs)
            return
    target = rollback_target(name, history, version)
    assert target.spec is not None
    if opened := rollback.check(backend, target):
        output.warn(f"version {target.number} opens {name} again: {effects_of(opened)}")
    warn_of_databases(backend, [backend.find(name)])
    with output.progress():
        deployment = rollback.roll_back(backend, target, about)
    for warning in deployment.warnings:
        output.warn(warning)
    output.data(f"{deployment.name}\n")
    output.note(f"{describe_deployment(deployment, target.spec)}, as in version {target.number}")


def _hide_values_of(history: Sequence[Version]) -> None:
    """Mask the versions' hidden values in the messages that follow."""
    from funker.project import origins
    from funker.spec.export import export_settings

    specs = [version.spec for version in history if version.spec]
    output.hide(
        value
        for spec in specs
        for value in origins.values_to_hide(
            origins.marked(export_settings(spec), spec), spec.name, {}
        )
    )


def _row(version: Version, *, now: float, is_rolled_back: bool) -> dict[str, Any]:
    notes = [version.about.message]
    if version.repeats:
        notes.insert(0, f"back to {version.repeats}")
    if is_rolled_back:
        notes.insert(0, "rolled back")
    spec = version.spec
    return {
        "version": version.number,
        "age": age(now - version.at),
        "by": version.about.by or None,
        "commit": version.about.commit or None,
        "image": "needs a later funker" if spec is None else spec.image_name or spec.image,
        "note": "; ".join(filter(None, notes)),
    }
