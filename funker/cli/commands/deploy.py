"""`funker deploy`: deploys a function from a source, or the functions of a project."""

from __future__ import annotations

import contextlib
import functools
import os
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from funker.cli import options, output, projects
from funker.cli.author import deploy_metadata
from funker.cli.canary_watch import watch_canaries
from funker.cli.commands import build
from funker.cli.deploy_all import deploy_all, deploy_all_by_key, describe_deployment, show_dry_run
from funker.cli.examples import describe_url, example
from funker.cli.exit_codes import UsageError
from funker.cli.function_options import FunctionOptions
from funker.cli.output import Format, render_one
from funker.cli.projects import project_of, reject_environment_as_variable
from funker.cli.session import Session

if TYPE_CHECKING:
    from funker.backends.base import Backend
    from funker.backends.models import Deployment
    from funker.deploy.deployer import Deployer
    from funker.images.source.reader import Source
    from funker.project.reader import DesiredFunction, Project
    from funker.spec import FunctionConfig
    from funker.spec.versions import DeployInfo


def deploy(
    ctx: typer.Context,
    path: Annotated[
        str | None,
        typer.Argument(
            metavar="SRC",
            help="A directory, a .py file or a git URL. With --image, the function's name. In a "
            "project, one of its functions (default: all).",
        ),
    ] = None,
    name: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="NAME",
            help="The function's name. Default: the directory name. In a project, more functions "
            "to deploy.",
        ),
    ] = None,
    image: Annotated[
        str | None,
        typer.Option(
            metavar="IMAGE",
            help="Deploy an existing function image or, with --port, any web server image.",
            rich_help_panel="Source and build",
        ),
    ] = None,
    *,
    flags: FunctionOptions,
    update: options.Update = False,
    subnet: Annotated[
        str | None,
        typer.Option(
            envvar="FUNKER_SUBNET",
            metavar="CIDR",
            help="The subnet of the `funker` network, if this deploy creates it.",
            rich_help_panel="Network and security",
        ),
    ] = None,
    keep: Annotated[
        bool,
        typer.Option(
            "--keep",
            help="Keep the options of the previous deploy, unless this one overrides them.",
            rich_help_panel="Rollout",
        ),
    ] = False,
    file: options.ProjectFile = None,
    environment: options.ProjectEnvironment = None,
    dry_run: Annotated[
        bool,
        typer.Option(
            "--dry-run",
            help="Show what would change, and exit with status 3 if anything would. Still builds "
            "images.",
            rich_help_panel="Rollout",
        ),
    ] = False,
    check: Annotated[
        list[str] | None,
        typer.Option(
            metavar="CALL",
            help="Health check: a call that a new version must pass before it gets traffic, such "
            "as 'x=1 y=2 => 3'.",
            rich_help_panel="Rollout",
        ),
    ] = None,
    canary: Annotated[
        str | None,
        typer.Option(
            metavar="SHARE",
            help="Canary deploy: send this fraction of calls to the new version, such as 10%. It "
            "is promoted if it does well, and rolled back if its error rate is higher than "
            "the current version's.",
            rich_help_panel="Rollout",
        ),
    ] = None,
    prune: Annotated[
        bool,
        typer.Option(
            "--prune",
            help="Remove the project's functions that are no longer in its file.",
            rich_help_panel="Project",
        ),
    ] = False,
    message: options.Message = None,
    key: Annotated[
        str | None,
        typer.Option(
            "--key",
            metavar="FILE",
            help="Deploy with this key instead of access to the Docker engine. The key needs "
            "`funker.fleet:deploy` or `:preview`. Requires --registry.",
            rich_help_panel="Network and security",
        ),
    ] = None,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """Deploy functions or web apps and wait until they are ready.

    SRC must contain a handler.py, a handler.mjs, or the usual project files of its language. Each
    deploy starts from the default settings unless you add `--keep`. In a project, the settings come
    from funker.yaml.
    """
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    if image == "":
        raise UsageError("--image is empty", hint="Name an image, or leave out the option.")
    session: Session = ctx.obj
    arguments = [word for word in (path, *(name or ())) if word is not None]
    reject_environment_as_variable(flags.bare_variables, file)
    settings = flags.settings() | ({"checks": check} if check else {})
    selection = None if image else project_of(file, environment, arguments, settings)
    if selection is None and (prune or environment):
        flag = "--prune" if prune else "--environment"
        hint = "Run this in the project's directory, or add `--file`. `funker init` writes one."
        raise UsageError(f"{flag} needs a project, and there is no funker.yaml", hint=hint)
    if key:
        from funker.deploy.remote import KeyDeployer

        engine_only_flags = {
            "--canary": canary,
            "--dry-run": dry_run,
            "--prune": prune,
            "--keep": keep,
        }
        if conflicting := [flag for flag, value in engine_only_flags.items() if value]:
            hint = "Leave it out, or deploy with access to the swarm's Docker engine."
            raise UsageError(f"{conflicting[0]} and --key exclude each other", hint=hint)
        functions = (
            selection[0].select(selection[1])
            if selection
            else [_function_to_deploy(arguments, settings, image=image, flags=flags)]
        )
        source_path = str(selection[0].path) if selection else functions[0].config.source
        metadata = deploy_metadata(message, Path(source_path) if source_path else None)
        key_deployer = KeyDeployer(
            key,
            open_builder=session.build_backend,
            environ=session.environ,
            about=metadata,
            is_named=not selection or bool(selection[1]),
            update=update,
        )
        with contextlib.closing(key_deployer):
            left_out = _left_out(selection[0], functions) if selection else []
            code = deploy_all_by_key(key_deployer, functions, output_format, left_out=left_out)
            if selection and selection[0].is_preview and not code:
                names_to_keep = [function.name for function in selection[0].functions]
                result = key_deployer.remove_preview(selection[0].label, names_to_keep)
                for removed_name in result["removed"]:
                    output.note(f"{removed_name} removed")
                _print_environment_summary(selection[0], result["urls"])
        raise typer.Exit(code)
    from funker.spec.canary import parse_weight

    weight = 0.0 if canary is None else parse_weight(canary)
    if selection is not None:
        project, names = selection
        if keep:
            hint = "Write the options into funker.yaml instead."
            raise UsageError("--keep isn't for functions of a project", hint=hint)
        _check_pruning(project, names, prune=prune)
        prune = prune or (project.is_preview and not names)  # a preview's orphans are disposable
        session.prefer_context(project.context)
        backend = session.backend(subnet=subnet)
        metadata = deploy_metadata(message, project.path)
        deployer = _deployer(backend, metadata, weight, update=update, is_named=bool(names))
        orphans = deployer.orphans(project) if prune else []
        functions = project.select(names)
        deployer.together = {*orphans, *(function.name for function in functions)}
        if dry_run:
            raise typer.Exit(show_dry_run(deployer, functions, orphans, output_format))
        code = deploy_all(
            deployer, functions, orphans, output_format, left_out=_left_out(project, functions)
        )
        if (label := project.environment) and (label.branch or label.expires) and not code:
            from funker.deploy.deployed_environment import urls

            _print_environment_summary(project, urls(backend, project.label))
        raise typer.Exit(
            watch_canaries(backend, deployer.canaries, weight) if deployer.canaries else code
        )
    kept = functools.partial(_last_settings, session.backend(subnet=subnet)) if keep else None
    desired = _function_to_deploy(arguments, settings, image=image, flags=flags, kept=kept)
    source_path = desired.config.source
    source = build.fetch_source(desired.config, update=update) if source_path else None
    backend = session.backend(subnet=subnet)
    metadata = deploy_metadata(message, Path(source_path) if source_path else None)
    deployer = _deployer(backend, metadata, weight, is_guarded=False)
    _warn_of_lost_options(deployer, desired, keep=keep)
    if dry_run:
        raise typer.Exit(show_dry_run(deployer, [desired], [], output_format, opened=source))
    with output.progress():
        deployment = deployer.deploy(desired, source)
    for warning in deployment.warnings:
        output.warn(warning)
    output.data(render_one(asdict(deployment), output_format, key="name"))
    if deployer.canaries:
        raise typer.Exit(watch_canaries(backend, deployer.canaries, weight))
    _print_summary(deployment, desired.config, source, backend)


def _left_out(project: Project, selected: Sequence[DesiredFunction]) -> list[str]:
    """Return the names of the project's functions that aren't selected."""
    names = {function.name for function in selected}
    return [function.name for function in project.functions if function.name not in names]


def _check_pruning(project: Project, names: Sequence[str], *, prune: bool) -> None:
    if prune and (names or not project.label):
        problem = "single functions" if names else "a project without a name"
        hint = "Leave the names out." if names else "Add a name to its file, like `name: shop`."
        raise UsageError(f"--prune doesn't work for {problem}", hint=hint)


def _deployer(
    backend: Backend,
    metadata: DeployInfo,
    weight: float,
    *,
    update: bool = False,
    is_named: bool = True,
    is_guarded: bool = True,
) -> Deployer:
    """Create the deployer. Raises `NoController` for a canary, which needs a controller."""
    from funker.cli.call_body import from_arguments
    from funker.deploy.deployer import Deployer
    from funker.deploy.smoke_tests import check

    if weight:
        with backend.controller():
            pass
    return Deployer(
        backend,
        about=metadata,
        update=update,
        is_named=is_named,
        is_guarded=is_guarded,
        canary_weight=weight,
        check=functools.partial(check, read=lambda arguments: from_arguments(arguments).body),
    )


def _function_to_deploy(
    arguments: Sequence[str],
    settings: Mapping[str, Any],
    *,
    image: str | None,
    flags: FunctionOptions,
    kept: Callable[[str], Mapping[str, Any]] | None = None,
) -> DesiredFunction:
    """Return the function named on the command line, merged with its directory's settings file.

    `kept` returns the earlier settings to keep, given the function's name. Raises `UsageError`,
    `SpecError`, `FileError`.
    """
    if len(arguments) > (1 if image else 2):
        raise UsageError(
            f"{arguments[0]!r} and --image exclude each other" if image else "too many arguments",
            hint="With --image, give only the function's name."
            if image
            else "Usage: funker deploy SRC [NAME]",
        )
    origin = _origin(arguments, image=image, flags=flags)
    from funker.project.last_applied import merge_with_previous
    from funker.project.merge import merged
    from funker.project.reader import DesiredFunction, read_function_settings
    from funker.spec import FunctionConfig
    from funker.spec.export import with_implied_defaults

    file_settings = (
        {} if image else read_function_settings(origin["source"], os.environ, warn=output.warn)
    )
    settings = merged(file_settings, settings)
    if kept:
        settings = merge_with_previous(kept(origin["name"]), settings)
    config = FunctionConfig(**{**with_implied_defaults(settings), **origin})
    return DesiredFunction(config.name, config, settings)


def _origin(
    arguments: Sequence[str], *, image: str | None, flags: FunctionOptions
) -> dict[str, str]:
    """Return the config fields `name` and either `source` or `image`. Raises `UsageError`."""
    if image is not None:
        for name in ("runtime", "command"):
            if name in flags.values:
                raise UsageError(f"--{name} and --image exclude each other")
        return {"image": image, "name": arguments[0] if arguments else build.basename(image)}
    from funker.images.source.git import default_name
    from funker.project.reader import function_settings_file

    arguments = arguments or (["."] if function_settings_file(".") else [])
    if not arguments:
        hint = "Usage: funker deploy SRC [NAME]"
        raise UsageError("the source is missing", hint=hint)
    path = arguments[0]
    if not projects.is_source(path) and ("/" in path or ":" in path):
        raise UsageError(
            f"no such directory: {path}",
            hint=f"To deploy an existing image: funker deploy --image {path} NAME",
        )
    return {"source": path, "name": arguments[1] if len(arguments) > 1 else default_name(path)}


def _last_settings(backend: Backend, name: str) -> dict[str, Any]:
    """Return what `--keep` keeps of the function's last deploy: nothing if it isn't deployed.

    Access that a canary or an unfinished deploy has turned off stays off.
    """
    from funker.deploy.rollback_target import with_access_limit
    from funker.names.canaries import canary_of
    from funker.project import last_applied
    from funker.spec.canary import limited_by_canary

    backend.require_ready()
    deployed = backend.deployed()
    spec, state = deployed.get(name), backend.access(name)
    if spec is None or state is None:
        return {}
    access = state.current if state.is_pending else state.own
    spec = with_access_limit(spec, limited_by_canary(access, deployed.get(canary_of(name))))
    return last_applied.read(spec.labels, spec.env)


def _warn_of_lost_options(deployer: Deployer, desired: DesiredFunction, *, keep: bool) -> None:
    from funker.project import last_applied

    deployed = deployer.before.get(desired.name)
    last_settings = last_applied.read(deployed.labels, deployed.env) if deployed else {}
    if not (lost := last_applied.dropped_options(last_settings, desired.settings)):
        return
    if not keep:
        hint = "`--keep` keeps them"
    elif _last_settings(deployer.backend, desired.name) == last_settings:
        hint = "This deploy's options exclude them"
    else:
        hint = "A canary or an unfinished deploy has narrowed its access, and `--keep` keeps that"
    output.warn(f"{desired.name} loses options of its last deploy: {', '.join(lost)}. {hint}")


def _print_environment_summary(project: Project, urls: Sequence[str]) -> None:
    """Print an environment's expiry date and URLs on stderr."""
    assert project.environment is not None
    name = project.environment.environment
    expires_at = time.localtime(project.environment.expires)
    date = f"{expires_at.tm_mday} {time.strftime('%B', expires_at)}"
    expiry = f", and expires on {date} unless it is redeployed"
    output.note(f"{name} is up{expiry if project.environment.expires else ''}.")
    for url in urls:
        output.note(f"  {url}")


def _print_summary(
    deployment: Deployment, config: FunctionConfig, source: Source | None, backend: Backend
) -> None:
    """Print the result of the deploy and example calls on stderr."""
    from funker.spec.access import Access

    if config.port is not None:
        output.note(f"{describe_deployment(deployment, config)}. Open it:")
        output.note(f"  {describe_url(config, backend)}")
        return
    output.note(f"{describe_deployment(deployment, config)}. Call it:")
    example_call = example(deployment.name, source)
    output.note(f"  {example_call.command}")
    context = f"on the network {deployment.network}" if deployment.network else "on this machine"
    output.note(f"  {example_call.python}   # in Python, {context}")
    if config.public or Access.of(config).paths:
        output.note(f"  {describe_url(config, backend)}")
