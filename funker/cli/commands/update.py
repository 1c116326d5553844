"""`funker update`: changes the settings of a deployed function, without a build."""

from __future__ import annotations

import os
from dataclasses import replace
from typing import TYPE_CHECKING

import typer

from funker.cli import options, output
from funker.cli.exit_codes import UsageError
from funker.cli.function_options import UpdateOptions
from funker.cli.output import Format
from funker.cli.session import Session

if TYPE_CHECKING:
    from collections.abc import Collection

    from funker.project.kept_options import Previous
    from funker.project.merge import Fields
    from funker.project.reader import DesiredFunction
    from funker.project.setting_items import Unset


def update(
    ctx: typer.Context,
    name: options.Function,
    *,
    flags: UpdateOptions,
    unset: options.Unset = None,
    dry_run: options.DryRun = False,
    check: options.Check = None,
    canary: options.Canary = None,
    message: options.Message = None,
    show_secrets: options.ShowSecrets = False,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """Change the settings of a function, without a build.

    The running image gets a new version, with the checks of `funker deploy`. Settings that you
    don't name stay as they are. An app's Procfile workers get the settings that apply to them.
    """
    from funker.cli.author import deploy_metadata
    from funker.cli.deploying.report import Report
    from funker.cli.deploying.target import BackendTarget, read_when_idle
    from funker.deploy import update as updates
    from funker.deploy.request import DeployRequest
    from funker.deploy.workers.procfile_workers import other_workers
    from funker.project import kept_options, origins
    from funker.spec.canary import parse_weight
    from funker.spec.versions import NO_DEPLOY_INFO, version_from_labels

    output_format = options.resolve_format(format, json, default=Format.TABLE)
    settings = origins.marked_flags(flags.settings(), os.environ)
    removals = flags.removals(unset)
    if not (settings or unset or flags.env_files):
        hint = f"Add options, such as `funker update {name} -e NAME=VALUE` or `--unset timeout`."
        raise UsageError("there is nothing to change", hint=hint)
    if not show_secrets:
        output.hide(origins.values_to_hide(settings, name, os.environ))
    session: Session = ctx.obj
    ctx.with_resource(output.without_repeats())
    target = BackendTarget(session.backend)
    backend = target.backend
    function = backend.find(name)
    workers = other_workers(backend, backend.deployed(), [function.name]).known
    names = [function.name, *workers]
    previous = read_when_idle(target, names, wait=not dry_run)
    kept_options.require_removable(removals.unset, previous.values())
    functions = updates.updated_app(
        names, target.baseline.specs, settings | ({"checks": check} if check else {}), removals
    )
    version = version_from_labels(target.baseline.specs[function.name].labels)
    code = version.about if version else NO_DEPLOY_INFO
    request = DeployRequest(
        functions=functions,
        about=replace(
            deploy_metadata(message), commit=code.commit, subject=code.subject, app=code.app
        ),
        is_named=True,
        canary_weight=0.0 if canary is None else parse_weight(canary),
        dry_run=dry_run,
    )
    report = Report(request, output_format, is_single=not workers, show_secrets=show_secrets)
    exit_code = report.run(target)
    if not exit_code:
        _note_settings_of_file(functions[0], previous[function.name], settings, removals.unset)
    raise typer.Exit(exit_code)


def _note_settings_of_file(
    function: DesiredFunction, previous: Previous, flags: Fields, unset: Collection[Unset]
) -> None:
    from funker.project.kept_options import named_by_file

    if changed := named_by_file(previous, flags, unset):
        output.note(
            f"The next deploy of {function.name} may restore {', '.join(changed)} from its "
            "funker.yaml, so change the file, too."
        )
