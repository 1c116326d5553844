"""`funker deploy`: deploys a function from a source, or the functions of a project."""

from __future__ import annotations

import contextlib
import functools
import os
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from funker.cli import options, output, projects
from funker.cli.author import who
from funker.cli.canary_watch import watch
from funker.cli.commands import build
from funker.cli.deploy_all import deploy_all, deploy_all_by_key, done, preview
from funker.cli.examples import example, over_http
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
    from funker.project.reader import Project, Wanted
    from funker.spec import FunctionConfig
    from funker.spec.versions import About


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
    form = options.chosen(format, json, default=Format.TABLE)
    session: Session = ctx.obj
    words = [word for word in (path, *(name or ())) if word is not None]
    reject_environment_as_variable(flags.bare_variables, file)
    settings = flags.settings() | ({"checks": check} if check else {})
    found = None if image else project_of(file, environment, words, settings)
    if found is None and (prune or environment):
        flag = "--prune" if prune else "--environment"
        hint = "Run this in the project's directory, or add `--file`. `funker init` writes one."
        raise UsageError(f"{flag} needs a project, and there is no funker.yaml", hint=hint)
    if key:
        from funker.deploy.remote import KeyDeployer

        engines = {"--canary": canary, "--dry-run": dry_run, "--prune": prune, "--keep": keep}
        if needed := [flag for flag, value in engines.items() if value]:
            hint = "Leave it out, or deploy with access to the swarm's Docker engine."
            raise UsageError(f"{needed[0]} and --key exclude each other", hint=hint)
        chosen = (
            found[0].chosen(found[1])
            if found
            else [_function_to_deploy(words, settings, image=image, flags=flags)]
        )
        place = str(found[0].path) if found else chosen[0].config.source
        about = who(message, Path(place) if place else None)
        by_key = KeyDeployer(
            key,
            workshop=session.workshop,
            environ=session.environ,
            about=about,
            is_named=not found or bool(found[1]),
            update=update,
        )
        with contextlib.closing(by_key):
            left_out = _left_out(found[0], chosen) if found else []
            code = deploy_all_by_key(by_key, chosen, form, left_out=left_out)
            if found and found[0].is_preview and not code:
                kept = [each.name for each in found[0].functions]
                told = by_key.remove_preview(found[0].label, kept)
                for gone in told["removed"]:
                    output.note(f"{gone} removed")
                _introduce_environment(found[0], told["urls"])
        raise typer.Exit(code)
    from funker.spec.canary import parse_share

    share = 0.0 if canary is None else parse_share(canary)
    if found is not None:
        project, names = found
        if keep:
            hint = "Write the options into funker.yaml instead."
            raise UsageError("--keep isn't for functions of a project", hint=hint)
        _check_pruning(project, names, prune=prune)
        prune = prune or (project.is_preview and not names)  # a preview's orphans are disposable
        session.prefer(project.context)
        backend = session.backend(subnet=subnet)
        about = who(message, project.path)
        deployer = _deployer(backend, about, share, update=update, is_named=bool(names))
        left = deployer.orphans(project) if prune else []
        chosen = project.chosen(names)
        deployer.together = {*left, *(function.name for function in chosen)}
        if dry_run:
            raise typer.Exit(preview(deployer, chosen, left, form))
        code = deploy_all(deployer, chosen, left, form, left_out=_left_out(project, chosen))
        if (own := project.own_names) and (own.branch or own.expires) and not code:
            from funker.deploy.deployed_environment import urls

            _introduce_environment(project, urls(backend, project.label))
        raise typer.Exit(watch(backend, deployer.canaries, share) if deployer.canaries else code)
    wanted = _function_to_deploy(words, settings, image=image, flags=flags)
    place = wanted.config.source
    source = build.opened(wanted.config, update=update) if place else None
    backend = session.backend(subnet=subnet)
    about = who(message, Path(place) if place else None)
    deployer = _deployer(backend, about, share, is_guarded=False)
    wanted = _with_last_deploy(deployer, wanted, keep=keep)
    if dry_run:
        raise typer.Exit(preview(deployer, [wanted], [], form))
    with output.progress():
        deployment = deployer.deploy(wanted, source)
    for warning in deployment.warnings:
        output.warn(warning)
    output.data(render_one(asdict(deployment), form, key="name"))
    if deployer.canaries:
        raise typer.Exit(watch(backend, deployer.canaries, share))
    _introduce(deployment, wanted.config, source, backend)


def _left_out(project: Project, chosen: Sequence[Wanted]) -> list[str]:
    """Return the names of the project's functions that aren't selected."""
    names = {function.name for function in chosen}
    return [function.name for function in project.functions if function.name not in names]


def _check_pruning(project: Project, names: Sequence[str], *, prune: bool) -> None:
    if prune and (names or not project.label):
        problem = "single functions" if names else "a project without a name"
        hint = "Leave the names out." if names else "Add a name to its file, like `name: shop`."
        raise UsageError(f"--prune doesn't work for {problem}", hint=hint)


def _deployer(
    backend: Backend,
    about: About,
    share: float,
    *,
    update: bool = False,
    is_named: bool = True,
    is_guarded: bool = True,
) -> Deployer:
    """Create the deployer. Raises `NoController` for a canary, which needs a controller."""
    from funker.cli.call_body import from_words
    from funker.deploy.deployer import Deployer
    from funker.deploy.smoke_tests import check

    if share:
        with backend.controller():
            pass
    return Deployer(
        backend,
        about=about,
        update=update,
        is_named=is_named,
        is_guarded=is_guarded,
        share=share,
        check=functools.partial(check, read=lambda words: from_words(words).body),
    )


def _function_to_deploy(
    words: Sequence[str], settings: Mapping[str, Any], *, image: str | None, flags: FunctionOptions
) -> Wanted:
    """Return the function named on the command line, merged with its directory's settings file.

    Raises `UsageError`, `SpecError`, `FileError`.
    """
    if len(words) > (1 if image else 2):
        raise UsageError(
            f"{words[0]!r} and --image exclude each other" if image else "too many arguments",
            hint="With --image, give only the function's name."
            if image
            else "Usage: funker deploy SRC [NAME]",
        )
    origin = _origin(words, image=image, flags=flags)
    from funker.project.merge import merged
    from funker.project.reader import Wanted, of_directory
    from funker.spec import FunctionConfig
    from funker.spec.export import settled

    own = {} if image else of_directory(origin["source"], os.environ, warn=output.warn)
    settings = merged(own, settings)
    config = FunctionConfig(**{**settled(settings), **origin})
    return Wanted(config.name, config, settings)


def _origin(words: Sequence[str], *, image: str | None, flags: FunctionOptions) -> dict[str, str]:
    """Return the config fields `name` and either `source` or `image`. Raises `UsageError`."""
    if image is not None:
        for name in ("runtime", "command"):
            if name in flags.given:
                raise UsageError(f"--{name} and --image exclude each other")
        return {"image": image, "name": words[0] if words else build.basename(image)}
    from funker.images.source.git import default_name
    from funker.project.reader import own_file

    words = words or (["."] if own_file(".") else [])
    if not words:
        hint = "Usage: funker deploy SRC [NAME]"
        raise UsageError("the source is missing", hint=hint)
    path = words[0]
    if not projects.is_source(path) and ("/" in path or ":" in path):
        raise UsageError(
            f"no such directory: {path}",
            hint=f"To deploy an existing image: funker deploy --image {path} NAME",
        )
    return {"source": path, "name": words[1] if len(words) > 1 else default_name(path)}


def _with_last_deploy(deployer: Deployer, wanted: Wanted, *, keep: bool) -> Wanted:
    """Merge in the last deploy's options if `keep` is set, and warn about options that are lost."""
    from funker.project import last_applied
    from funker.spec import FunctionConfig
    from funker.spec.export import settled

    before = deployer.before.get(wanted.name)
    if before is None:
        return wanted
    earlier = last_applied.read(before.labels, before.env)
    settings = last_applied.together(earlier, wanted.settings) if keep else wanted.settings
    if lost := last_applied.lost(earlier, settings):
        hint = "This deploy's options exclude them" if keep else "`--keep` keeps them"
        flags = ", ".join(lost)
        output.warn(f"{wanted.name} loses options of its last deploy: {flags}. {hint}")
    if not keep:
        return wanted
    config = wanted.config
    origin = {"name": config.name, "source": config.source, "image": config.image}
    return wanted._replace(
        settings=settings, config=FunctionConfig(**{**settled(settings), **origin})
    )


def _introduce_environment(project: Project, urls: Sequence[str]) -> None:
    """Print an environment's expiry date and URLs on stderr."""
    assert project.own_names is not None
    name = project.own_names.environment
    end = time.localtime(project.own_names.expires)
    goes = f", and goes on {end.tm_mday} {time.strftime('%B', end)} unless it is deployed again"
    output.note(f"{name} is up{goes if project.own_names.expires else ''}.")
    for url in urls:
        output.note(f"  {url}")


def _introduce(
    deployment: Deployment, config: FunctionConfig, source: Source | None, backend: Backend
) -> None:
    """Print the result of the deploy and example calls on stderr."""
    if config.port is not None:
        output.note(f"{done(deployment, config)}. Open it:")
        output.note(f"  {over_http(config, backend)}")
        return
    output.note(f"{done(deployment, config)}. Call it:")
    shown = example(deployment.name, source)
    output.note(f"  {shown.command}")
    where = f"on the network {deployment.network}" if deployment.network else "on this machine"
    output.note(f"  {shown.python}   # in Python, {where}")
    if config.public:
        output.note(f"  {over_http(config, backend)}")
