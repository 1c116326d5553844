"""`funker update`: changes the settings of a deployed function, without a build."""

from __future__ import annotations

import os

import typer

from funker.cli import options, output
from funker.cli.exit_codes import UsageError
from funker.cli.function_options import UpdateOptions
from funker.cli.output import Format
from funker.cli.session import backend_of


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
    key: options.DeployKey = None,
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
    from funker.cli.deploying.target import open_target, read_when_idle
    from funker.deploy.request import DeployRequest, NewSettings
    from funker.project import kept_options, origins
    from funker.spec.canary import parse_weight

    output_format = options.resolve_format(format, json, default=Format.TABLE)
    settings = origins.marked_flags(flags.settings(), os.environ)
    removals = flags.removals(unset)
    if not (settings or unset or flags.env_files):
        hint = f"Add options, such as `funker update {name} -e NAME=VALUE` or `--unset timeout`."
        raise UsageError("there is nothing to change", hint=hint)
    if not show_secrets:
        output.hide(origins.values_to_hide(settings, name, os.environ))
    ctx.with_resource(output.without_repeats())
    target = open_target(ctx, key, removals.unset)
    if not key:
        name = backend_of(ctx).find(name).name
    previous = read_when_idle(target, [name], wait=not dry_run)
    kept_options.require_removable(removals.unset, previous.values())
    request = DeployRequest(
        new_settings=NewSettings(name, settings | ({"checks": check} if check else {}), removals),
        about=deploy_metadata(message),
        is_named=True,
        canary_weight=0.0 if canary is None else parse_weight(canary),
        dry_run=dry_run,
    )
    report = Report(request, output_format, is_single=len(previous) <= 1, show_secrets=show_secrets)
    if exit_code := report.run(target):
        raise typer.Exit(exit_code)
    if changed := kept_options.named_by_file(previous[name], settings, removals.unset):
        output.note(
            f"The next deploy of {name} may restore {', '.join(changed)} from its funker.yaml, so "
            "change the file, too."
        )
